# shellcheck shell=bash disable=SC2154 # check.sh and common.sh set the variables
# The manifests, with the commands of docs/install.md, on a real API server and controller manager. The API server
# stores its objects in Oarlock. kubelet.sh starts the pods.
if lacks "$servers/kubernetes-1.34/bin/kube-apiserver"; then return; fi
# shellcheck source=deploy/packages/check/containers.sh
. "$here/check/containers.sh"
# shellcheck source=deploy/packages/check/kubelet.sh
. "$here/check/kubelet.sh"
pods=(oarlock-0 oarlock-1 oarlock-2)

start_control_plane() {
  local token
  token=$(openssl rand -hex 16)
  echo "$token,admin,admin,system:masters" >tokens.csv
  openssl genrsa -out accounts.key 2048 2>/dev/null
  oarlockd --data-dir store --listen-client-urls http://127.0.0.1:2379 2>store.log &
  kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 10.0.0.254 \
    --cert-dir api --token-auth-file tokens.csv --service-cluster-ip-range 10.1.0.0/24 \
    --service-account-issuer oarlock-check --service-account-key-file accounts.key \
    --service-account-signing-key-file accounts.key 2>api.log &
  eventually test -s api/apiserver.key
  succeeds kubectl config set-cluster check --server https://127.0.0.1:6443 --certificate-authority api/apiserver.crt
  succeeds kubectl config set-credentials admin --token "$token"
  succeeds kubectl config set-context check --cluster check --user admin
  succeeds kubectl config use-context check
  eventually kubectl get --raw /readyz
  kube-controller-manager --kubeconfig .kube/config --leader-elect=false --secure-port 0 \
    --controllers statefulset,serviceaccount,pvc-protection,disruption 2>controllers.log &
}

has_voters() { # count
  in_pod oarlock-0 oarlock --output json status |
    jq -e "map(select(.role == \"leader\" or .role == \"follower\")) | length == $1"
}

has_its_data() { # pod
  succeeds in_pod "$1" oarlock get /greeting
  says hello
}

first_start() {
  local commands pod
  ln -s "$dist" dist
  commands=$(commands_below Kubernetes)
  bash -ec "$commands" >commands.log 2>&1 &
  local typing=$!
  eventually bash -c 'kubectl --namespace oarlock get secret oarlock-tls || { cat commands.log; false; }'
  for pod in "${pods[@]}"; do start_pod "$pod"; done
  for pod in "${pods[@]}"; do wait_until_ready "$pod"; done
  wait $typing || fail "the commands of the page" "$(cat commands.log)"
  if grep -i '^warning' commands.log; then fail "the API server has warnings"; fi
  fails kubectl --namespace oarlock run unrestricted --image oarlock
  says 'violates PodSecurity "restricted'
  equal "the pods' image" "$(pod_field oarlock-0 '.spec.containers[0].image')" "$(oarlock --version | tr ' ' :)"
  eventually kubectl --namespace oarlock wait --timeout 5s --for 'jsonpath={.status.disruptionsAllowed}=1' pdb/oarlock
  ok "the API server takes the manifests at the level restricted, and the disruption budget is one"

  eventually has_voters 3
  succeeds in_pod oarlock-0 oarlock put /greeting hello
  succeeds curl -sSf --noproxy '*' --cacert certs/ca.crt --cert certs/user-me.crt --key certs/user-me.key \
    --resolve "oarlock.oarlock.svc:2379:${pod_address[oarlock-1]}" https://oarlock.oarlock.svc:2379/health
  fails curl -sSf --noproxy '*' --insecure "https://${pod_address[oarlock-1]}:2379/health"
  if pod_log oarlock-0 | grep 'about the settings'; then fail "the member ignores settings"; fi
  ok "members started as their pods say form a cluster, which requires a certificate"
}

replace_pod() { # pod
  delete_pod "$1"
  start_pod "$1"
}

lose_volume() { # pod
  succeeds kubectl --namespace oarlock delete --wait=false persistentvolumeclaim "data-$1"
  eventually kubectl --namespace oarlock wait --timeout 5s --for delete persistentvolumeclaim "data-$1"
  replace_pod "$1"
}

has_ended() { ! kill -0 "${pod_process[$1]}"; }

refuses_to_start() { # pod
  eventually has_ended "$1"
  succeeds pod_log "$1"
  says 'oarlock member (invite|replace)'
}

invite() { # pod, command that prints the invitation
  (in_pod oarlock-0 "${@:2}") >"$1" 2>invite.log || fail "${*:2}" "$(cat invite.log)"
  succeeds kubectl --namespace oarlock delete secret oarlock-invitations --ignore-not-found
  succeeds kubectl --namespace oarlock create secret generic oarlock-invitations --from-file "$1"
}

rolling_restart() {
  local pod
  for pod in "${pods[@]}"; do
    replace_pod "$pod"
    wait_until_ready "$pod"
    has_its_data "$pod"
  done
  ok "pods come back with their data at new addresses, without first-start.yaml"
}

lost_volume() {
  lose_volume oarlock-1
  refuses_to_start oarlock-1
  invite oarlock-1 oarlock member replace oarlock-1
  replace_pod oarlock-1
  wait_until_ready oarlock-1
  eventually has_voters 3
  has_its_data oarlock-1
  replace_pod oarlock-1
  wait_until_ready oarlock-1
  ok "a pod that lost its volume refuses to start, comes back by an invitation, and restarts with the used one"
}

no_second_cluster() {
  succeeds kubectl --namespace oarlock delete secret oarlock-invitations
  delete_pod oarlock-0
  lose_volume oarlock-1
  lose_volume oarlock-2
  refuses_to_start oarlock-1
  refuses_to_start oarlock-2
  ok "two pods without their volumes found no second cluster while the third is down"
}

is_waiting() { pod_log "$1" | grep 'waiting for all members'; }

# Continues with oarlock-0 down, and the other two without data.
forgotten_first_start() {
  local pod
  succeeds kubectl --namespace oarlock apply -f dist/kubernetes/first-start.yaml
  for pod in oarlock-1 oarlock-2; do replace_pod $pod; done
  for pod in oarlock-1 oarlock-2; do eventually is_waiting $pod; done
  sleep 10 # several election timeouts
  for pod in oarlock-1 oarlock-2; do fails probe $pod readinessProbe; done
  start_pod oarlock-0
  for pod in oarlock-1 oarlock-2; do refuses_to_start $pod; done
  ok "with first-start.yaml left in place, they wait for the third, and then ask for invitations"
}

zookeeper_component() {
  cp -rL dist/kubernetes with-zookeeper
  sed -i 's/^# components:/components:/' with-zookeeper/kustomization.yaml
  succeeds kubectl apply --dry-run=server -k with-zookeeper --output yaml
  says 'zookeeper-listen=0.0.0.0:2181'
  says 'oarlock-zookeeper: allowed'
  ok "the API server takes the manifests with ZooKeeper's port"
}

build_image
PATH=$servers/kubernetes-1.34/bin:$work/bundle/rootfs/usr/local/bin:$PATH
start_control_plane
first_start
zookeeper_component
rolling_restart
lost_volume
no_second_cluster
forgotten_first_start
