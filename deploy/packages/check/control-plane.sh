# shellcheck shell=bash disable=SC2154,SC2016 # others set the variables; quoted commands run elsewhere
# A real API server and controller manager for kubernetes.sh and helm.sh, and the steps of docs/kubernetes.md.
# The API server stores its objects in Oarlock. kubelet.sh starts the pods.
# shellcheck source=deploy/packages/check/containers.sh
. "$here/check/containers.sh"
# shellcheck source=deploy/packages/check/kubelet.sh
. "$here/check/kubelet.sh"

start_control_plane() {
  local token
  build_image
  PATH=$servers/kubernetes-1.34/bin:$servers/kubernetes-helm-4.2/bin:$work/bundle/rootfs/usr/local/bin:$PATH
  ln -s "$dist" dist
  ip address add fd00::fffe/64 dev bridge0 nodad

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

# Prints the commands below a heading of docs/kubernetes.md: those in blocks, and those that end a numbered step.
steps_below() { # heading
  awk -v heading="$1" '
    /^```/ { in_block = !in_block; next }
    /^#/ && !in_block { sub(/^#+ /, ""); found = $0 == heading; next }
    !found { next }
    in_block { print; lines++; next }
    /^[0-9]+\. Repeat steps [0-9] and [0-9]\.$/ { print step[$4 + 0]; print step[$6 + 0]; next }
    /^[0-9]+\. / { number = $1 + 0 }
    /^([0-9]+\. .*: |   )`.*`$/ { count = split($0, parts, "`"); print step[number] = parts[count - 1]; lines++ }
    END { exit !lines }' "$checkout/docs/kubernetes.md"
}

# Runs commands as the reader of the manual, while the kubelet works. Keeps their output in `printed`.
type_commands() { # commands
  local typing deadline=$((SECONDS + 300))
  (
    # shellcheck disable=SC2317 # the commands call it
    kubectl() { if [ "$1" = exec ]; then exec_in_pod "${@:2}"; else command kubectl "$@"; fi; }
    eval "$1"
  ) >commands.log 2>&1 &
  typing=$!
  while kill -0 $typing 2>/dev/null; do
    [ $SECONDS -lt $deadline ] || fail "after five minutes, still: $1" "$(for pod in "${!pod_uid[@]}"; do pod_log "$pod" | tail; done)"
    sync_pods
    sleep 1
  done
  wait $typing || fail "$1" "$(cat commands.log)"
  if grep '^Warning:' commands.log; then fail "the API server has warnings"; fi
  sync_pods
  printed=$(<commands.log)
}

follow() { # heading
  local commands
  commands=$(steps_below "$1")
  type_commands "$commands"
}

# Waits until the controller has seen the last change, and all pods have it.
roll_out() { type_commands 'kubectl rollout status statefulset'; }

lose_volume() { # pod
  succeeds kubectl --namespace oarlock delete --wait=false persistentvolumeclaim "data-$1"
  eventually kubectl --namespace oarlock wait --timeout 5s --for delete persistentvolumeclaim "data-$1"
  replace_pod "$1"
}

replace_pod() { # pod
  delete_pod "$1"
  start_pod "$1"
}

refuses_to_start() { # pod
  eventually has_ended "$1"
  succeeds pod_log "$1"
  says 'oarlock member (invite|replace)'
}

lost_volume() {
  lose_volume oarlock-1
  refuses_to_start oarlock-1
  follow "Replace a lost volume"
  eventually has_voters 3
  has_its_data oarlock-1
  replace_pod oarlock-1
  wait_until_ready oarlock-1
  ok "a pod that lost its volume refuses to start, comes back by an invitation, and restarts without it"
}

# No garbage collector runs, so this also deletes the pods.
delete_cluster() {
  succeeds helm uninstall oarlock --ignore-not-found
  succeeds kubectl delete statefulsets,controllerrevisions,services,pdb,networkpolicies,configmaps,secrets --all
  succeeds kubectl delete pods,pvc --all
  sync_pods
}
