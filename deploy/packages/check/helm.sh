# shellcheck shell=bash disable=SC2154,SC2016 # check.sh and common.sh set the variables; jq has its own
# The Helm chart: all its options on a real API server, and the steps of docs/kubernetes.md.
if lacks "$servers/kubernetes-1.34/bin/kube-apiserver" || lacks "$servers/kubernetes-helm-4.2/bin/helm" ||
  lacks "$servers/crds/cert-manager.io_certificates.yaml" ||
  lacks "$servers/crds/monitoring.coreos.com_servicemonitors.yaml"; then return; fi
# shellcheck source=deploy/packages/check/control-plane.sh
. "$here/check/control-plane.sh"

# A value other than the default for everything that is no switch.
cat >others.yaml <<'END'
image: {repository: registry.example:5000/oarlock, tag: "1.10", pullPolicy: Always, pullSecrets: [login]}
replicas: 9
settings: {auto-compaction-retention: null, quota-backend-bytes: 8589934592, early-compaction: false}
storage: {size: 1.5Ti, className: fast}
resources: {limits: {memory: 2Gi}}
nodeSelector: {disk: ssd}
tolerations: [{key: dedicated, operator: Exists}]
priorityClassName: system-cluster-critical
podAnnotations: {example.com/scrape: "true"}
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app.kubernetes.io/name: oarlock}}}
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: DoNotSchedule
    labelSelector: {matchLabels: {app.kubernetes.io/name: oarlock}}
certManager: {issuerRef: {name: company, kind: ClusterIssuer}}
serviceMonitor: {labels: {release: prometheus}, interval: 1m}
archiver: {keep: 30d, storage: {size: 1Ti, className: slow}, resources: {limits: {cpu: 1}}}
END
echo 'certManager: {issuerRef: {name: ca}}' >defaults.yaml

# Writes each different object that a combination of the switches in values.yaml gives into the folder `objects`.
# The combinations are the dependencies of one chart, so that Helm need not start for each.
render_all_combinations() {
  local switches values combination index set='' words=(false true)
  mapfile -t switches < <(awk -F '[: ]+' '/^[a-z]/ { top = $1 } /: (true|false)$/ { print top ($1 ? "" : "." $2) }' \
    dist/helm/values.yaml)
  [ ${#switches[@]} -ge 8 ] || fail "the switches were not found" "${switches[@]}"
  combinations=$((2 << ${#switches[@]}))

  mkdir -p all/charts objects
  cp -r dist/helm all/charts/oarlock
  printf '%s\n' 'apiVersion: v2' 'name: all' 'version: 1.0.0' 'dependencies:' >all/Chart.yaml
  values=("$(sed 's/^/  /' defaults.yaml)" "$(sed 's/^/  /' others.yaml)")
  for ((combination = 0; combination < combinations; combination++)); do
    echo "  - {name: oarlock, version: '>=0.0.0-0', alias: c$combination}" >>all/Chart.yaml
    printf '%s\n' "c$combination:" "${values[combination >> ${#switches[@]}]}" >>all/values.yaml
    for index in "${!switches[@]}"; do set+=c$combination.${switches[index]}=${words[combination >> index & 1]},; done
    echo "--set=${set%,}"
    set=''
  done >switches
  mapfile -t values <switches
  helm template oarlock all "${values[@]}" | grep -v '^# Source: ' >rendered.yaml
  equal "the number of clusters" "$(grep -c '^  name: members$' rendered.yaml)" $combinations
  awk -v RS='(^|\n)---\n' 'NF && !seen[$0]++ { print >("objects/" ++count ".yaml") }' rendered.yaml
}

all_combinations() {
  local create=(kubectl create --dry-run=server --validate=strict --warnings-as-errors)
  succeeds helm lint --strict dist/helm
  succeeds helm lint --strict dist/helm --values others.yaml --set certManager.enabled=true,serviceMonitor.enabled=true,archiver.enabled=true
  render_all_combinations
  "${create[@]}" --output json -f objects >objects.json 2>objects.log || fail "the API server refuses an object"
  succeeds jq -rs 'map(.kind) | unique | join(" ")' objects.json
  says '^Certificate ConfigMap NetworkPolicy PodDisruptionBudget Service ServiceMonitor StatefulSet$'
  succeeds grep -e --quota-backend-bytes=8589934592 objects.json

  # Pod Security only warns about a StatefulSet. It refuses pods.
  jq 'select(.kind == "StatefulSet") | .spec | .volumeClaimTemplates[0].metadata.name as $claim | .template
    | .spec.volumes += [{name: $claim, persistentVolumeClaim: {claimName: $claim}}]
    | . + {apiVersion: "v1", kind: "Pod"} | .metadata.name = "pod"' objects.json >pods.json
  eventually kubectl get serviceaccount default
  succeeds "${create[@]}" -f pods.json
  ok "the API server takes the $(jq -s length objects.json) objects and $(jq -s length pods.json) pods of $combinations combinations"
}

tokens_differ() {
  local render=(helm template oarlock dist/helm --set firstStart=true --show-only templates/first-start.yaml)
  fails cmp <("${render[@]}") <("${render[@]}")
  ok "each installation has a cluster token of its own"
}

wrong_values() {
  local value message
  while read -r value message; do
    fails helm template oarlock dist/helm --set "$value"
    says "$message"
  done <<'END'
replicas=1 replicas
replicas=10 replicas
replicaCount=5 replicaCount
archiver.enable=true enable
archiver.keep=week keep
archiver.keep=0s keep
image.repository=registry:5000/oarlock:1 repository
image.tag=sha256:0 tag
storage.size=10 size
image.tag=5 tag
certManager.enabled=true must name your issuer
settings.data-dir=/data the chart sets that flag
settings.client-cert-auth=false the chart sets that flag
settings.initial-cluster=a use firstStart
END
  ok "wrong values are refused"
}

# Does the work of cert-manager with an issuer of the type CA: a Secret for each Certificate, with no more than it asks for.
issue_certificates() { # certificates as JSON
  local spec
  succeeds openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=issuer -keyout ca.key -out ca.crt
  while read -r spec; do
    jq -r '"keyUsage=critical,digitalSignature",
      "extendedKeyUsage=" + (.usages | map({"server auth": "serverAuth", "client auth": "clientAuth"}[.] // empty) | join(",")),
      (.dnsNames // empty | "subjectAltName=" + (map("DNS:" + .) | join(",")))' <<<"$spec" >extensions
    succeeds openssl req -new -newkey rsa:2048 -nodes -subj "/CN=$(jq -r .commonName <<<"$spec")" -keyout tls.key -out tls.csr
    succeeds openssl x509 -req -in tls.csr -CA ca.crt -CAkey ca.key -extfile extensions -out tls.crt
    succeeds kubectl create secret generic "$(jq -r .secretName <<<"$spec")" --from-file={ca.crt,tls.crt,tls.key}
  done < <(jq -c '.items[].spec' <<<"$1")
}

install_with_own_certificates() {
  follow "Make certificates"
  follow Install
  succeeds in_pod oarlock-0 oarlock put /greeting hello
  ok "the chart starts a cluster on IPv4, with the manual's certificates"
}

install_with_everything() {
  local commands issuer=certManager.enabled=true,certManager.issuerRef.name=ca
  commands=$(steps_below Install)
  succeeds bash -c "$(grep ^helm <<<"$commands") --set $issuer,serviceMonitor.enabled=true,zookeeper.enabled=true,dualStack=true"
  issue_certificates "$(get certificates)"
  ip_version=6
  type_commands "$(grep -v ^helm <<<"$commands")"
  succeeds in_pod oarlock-0 oarlock put /greeting hello
  succeeds bash -c ": </dev/tcp/${pod_address[oarlock-0]}/2181"

  # Only the roles that the manual names, and one with which has_its_data reads.
  type_commands 'oarlock() { kubectl exec oarlock-0 -- oarlock "$@"; }
    oarlock auth add root --role root --no-password
    oarlock auth add archiver --role backup --no-password
    oarlock auth add-role greeter
    oarlock auth grant greeter readwrite /greeting
    oarlock auth add oarlock-member --role operator --role greeter --no-password
    oarlock auth enable'
  ok "the chart starts a cluster on IPv6 alone, with cert-manager's certificates and authentication"
}

first_members() { echo "${pod_container[oarlock-0]} ${pod_container[oarlock-1]} ${pod_container[oarlock-2]}"; }

scale() {
  local before
  before=$(first_members)
  follow "Grow to five"
  eventually has_voters 5
  has_its_data oarlock-4
  follow "Shrink to three"
  eventually has_voters 3
  succeeds in_pod oarlock-0 oarlock --output json status
  equal "the number of members" "$(jq length <<<"$printed")" 3
  equal "the first members' containers" "$(first_members)" "$before"
  ok "it grows to five and shrinks to three, without a restart of the first three"
}

upgrade_and_roll_back() {
  # The chart of a later release.
  rm -rf later dist
  mkdir later
  cp -r "$dist/helm" later/
  sed -i -E 's/^(version|appVersion): .*/\1: 99.0.0/' later/helm/Chart.yaml
  ln -s later dist
  follow Upgrade
  ln -sfn "$dist" dist
  roll_out
  equal "the image" "$(pod_field oarlock-0 '.spec.containers[0].image')" registry.example/oarlock:99.0.0
  has_its_data oarlock-0

  succeeds helm rollback oarlock 1
  roll_out
  has_its_data oarlock-0
  equal "oarlock-first-start" "$(get configmap oarlock-first-start)" ""
  ok "it upgrades and rolls back, and neither brings the ConfigMap of the first start back"
}

has_archived() { # revision
  in_pod oarlock-archiver-0 oarlock archive status archive --output json | jq -e ".ranges[-1].to.revision | tonumber >= $1"
}

write_and_archive() { # value
  succeeds in_pod oarlock-0 oarlock put /greeting "$1" --output json
  eventually has_archived "$(jq -r .revision <<<"$printed")"
}

restore() {
  local pod
  write_and_archive hello
  succeeds curl -sSf --noproxy '*' "http://$(pod_host oarlock-archiver-0):2382/metrics"
  says oarlock_archive
  succeeds in_pod oarlock-archiver-0 oarlock archive check archive --deep

  # One member keeps its data, but has no majority.
  for pod in oarlock-1 oarlock-2; do lose_volume $pod; done
  follow "Restore the cluster"
  eventually has_voters 3
  for pod in oarlock-{0..2}; do has_its_data "$pod"; done
  succeeds in_pod oarlock-0 test -d 'data.~1~'
  type_commands 'until kubectl exec oarlock-archiver-0 -- oarlock archive status archive; do sleep 1; done'
  write_and_archive again
  ok "after the loss of two volumes it is restored from the archive, and the archiver begins a new one"
}

start_control_plane
follow Prepare
succeeds kubectl create -f "$servers/crds"
eventually kubectl wait --timeout 5s --for condition=Established crd --all
all_combinations
wrong_values
tokens_differ
for install in install_with_own_certificates install_with_everything; do
  $install
  scale
  upgrade_and_roll_back
  lost_volume
  restore
  delete_cluster
done
