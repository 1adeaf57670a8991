# shellcheck shell=bash disable=SC2154 # check.sh and common.sh set the variables
# The manifests, with the commands of docs/kubernetes.md.
if lacks "$servers/kubernetes-1.34/bin/kube-apiserver" || lacks "$servers/kubernetes-helm-4.2/bin/helm"; then return; fi
# shellcheck source=deploy/packages/check/control-plane.sh
. "$here/check/control-plane.sh"
pods=(oarlock-0 oarlock-1 oarlock-2)

install_manifests() { # folder
  follow "Make certificates"
  type_commands "kubectl apply -k $1; kubectl apply -f $1/first-start.yaml; $(steps_below Install | grep -v ^helm)"
}

first_start() {
  install_manifests dist/kubernetes
  fails kubectl --namespace oarlock run unrestricted --image oarlock
  says 'violates PodSecurity "restricted'
  equal "the pods' image" "$(pod_field oarlock-0 '.spec.containers[0].image')" "$(oarlock --version | tr ' ' :)"
  eventually kubectl --namespace oarlock wait --timeout 5s --for 'jsonpath={.status.disruptionsAllowed}=1' pdb/oarlock
  ok "the API server takes the manifests at the level restricted, and the disruption budget is one"

  eventually has_voters 3
  succeeds in_pod oarlock-0 oarlock put /greeting hello
  succeeds curl -sSf --noproxy '*' --cacert certs/ca.crt --cert certs/user-me.crt --key certs/user-me.key \
    --resolve "oarlock.oarlock.svc:2379:${pod_address[oarlock-1]}" https://oarlock.oarlock.svc:2379/health
  succeeds openssl x509 -in certs/member-oarlock-1.crt -noout -checkhost oarlock.oarlock.svc.cluster.local
  says 'does match'
  succeeds pod_log oarlock-1
  says 'memory_limit_from.{1,4}--memory-limit-bytes'
  fails curl -sSf --noproxy '*' --insecure "https://${pod_address[oarlock-1]}:2379/health"
  if pod_log oarlock-0 | grep 'about the settings'; then fail "the member ignores settings"; fi
  ok "members started as their pods say form a cluster, which requires a certificate"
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

# Copies the manifests into the folder `edited`, with these components, and without the namespace, which exists.
with_components() { # list
  rm -rf edited
  cp -rL dist/kubernetes edited
  sed -i "/namespace.yaml/d; s/^# components:.*/components: [$1]/" edited/kustomization.yaml
}

# The manual's steps without the archiver, and with the component in place of Helm's value.
restore_from_file() {
  local commands
  lose_volume oarlock-1
  lose_volume oarlock-2
  follow "Continue from one member"
  succeeds in_pod oarlock-0 oarlock snapshot check - <backup.oar

  with_components maintenance
  commands=$(steps_below "Restore the cluster" | sed -e '/oarlock-archiver-0/d' \
    -e 's|^helm.*maintenance=true|kubectl apply -k edited|' -e 's|^helm.*maintenance=false|kubectl apply -k dist/kubernetes|' \
    -e 's|exec \(.*restore\) archive --at "[^"]*"|exec -i \1 - <backup.oar|')
  type_commands "$commands"
  eventually has_voters 3
  has_its_data oarlock-2
  ok "the last member saves a backup file, and the cluster is restored from it"
}

no_second_cluster() {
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

# Prints the specs of the objects on standard input as the API server would store them.
stored_specs() {
  kubectl create --dry-run=server --output json -f - | jq -S '{(.kind + .metadata.name): .spec}' |
    jq -S -s 'add | del(.[].clusterIP, .[].clusterIPs)'
}

# The components are written by hand. This must run before the objects exist.
components_match_the_chart() {
  local component value
  for component in zookeeper maintenance zookeeper,maintenance; do
    value=${component/zookeeper/zookeeper.enabled=true}
    with_components "$component"
    kubectl kustomize edited | stored_specs >component.json
    helm template oarlock dist/helm --set "${value/maintenance/maintenance=true}" | stored_specs >chart.json
    succeeds grep -E '2181|infinity' component.json
    succeeds diff component.json chart.json
  done
  ok "the API server takes the components, and they do what the chart's values do"
}

# The pods run today's programs throughout: other tests upgrade those.
from_the_previous_release() {
  local commit before
  commit=$(sed -n 's/^commit=//p' "$checkout/deploy/previous.sh")
  git config --global safe.directory '*' # root may not own the checkout
  if ! git -C "$checkout" archive --prefix previous/ "$commit:deploy/packages/kubernetes" >previous.tar; then
    skip "this clone lacks commit $commit"
    return
  fi
  tar -xf previous.tar
  sed -i 's/@VERSION@/previous/' previous/*.yaml
  delete_cluster
  install_manifests previous
  succeeds in_pod oarlock-0 oarlock put /greeting hello

  type_commands 'kubectl apply -k dist/kubernetes'
  roll_out
  succeeds in_pod oarlock-0 touch /tmp/file
  has_its_data oarlock-0
  ok "the manifests apply to a running cluster of the previous release's"

  before=${pod_uid[*]}
  # With server-side apply, each later upgrade would conflict with the fields that kubectl has set.
  type_commands 'helm install oarlock dist/helm --take-ownership --server-side=false'
  roll_out
  equal "the pods" "${pod_uid[*]}" "$before"
  type_commands 'helm upgrade oarlock dist/helm --set image.tag=next'
  roll_out
  has_its_data oarlock-0
  ok "Helm takes that cluster over without a restart, and can upgrade it"
}

start_control_plane
follow Prepare
components_match_the_chart
first_start
rolling_restart
lost_volume
restore_from_file
no_second_cluster
forgotten_first_start
from_the_previous_release
