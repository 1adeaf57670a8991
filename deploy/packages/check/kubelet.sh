# shellcheck shell=bash disable=SC2154,SC2016 # others set the variables; quoted commands run elsewhere
# Does the work of a kubelet and of the cluster's DNS for kubernetes.sh and helm.sh: starts pods as the API server
# describes them.

declare -A pod_container pod_process pod_address pod_uid pod_start
started=0
ip_version=4 # of the pods that start from now on

get() { kubectl --namespace oarlock get --output json --ignore-not-found "$@"; }

# Prints a part of the description of a pod that was started.
pod_field() { jq -r "$2" "$work/${pod_container[$1]}.json"; }

# Writes the files of a Secret's volume.
fill_volume() { # folder, the volume's `secret` as JSON
  local name secret permissions file content
  name=$(jq -r .secretName <<<"$2")
  secret=$(get secret "$name")
  [ -n "$secret" ] || jq -e .optional <<<"$2" >/dev/null || fail "a pod needs the Secret $name"
  permissions=$(printf %o "$(jq .defaultMode <<<"$2")")
  jq -r --argjson volume "$2" '.data as $data | ($volume.items // ($data | keys | map({key: ., path: .})))[]
    | "\(.path) \($data[.key] // error("the Secret lacks \(.key)"))"' <<<"$secret" |
    while read -r file content; do base64 -d <<<"$content" | install -m "$permissions" /dev/stdin "$1/$file"; done
}

# Sets `mounts` to the volumes of a pod: claims, Secrets and empty directories.
prepare_volumes() { # pod
  local name path mode claim secret folder
  mounts=()
  while IFS=, read -r name path mode claim secret; do
    folder=$work/${pod_container[$1]}-$name
    if [ -n "$claim" ]; then
      folder=$work/volumes/$(get persistentvolumeclaim "$claim" | jq -er .metadata.uid)
      mkdir -p "$folder/lost+found"
      chmod 2775 "$folder"
    elif [ -n "$secret" ]; then
      mkdir "$folder"
      fill_volume "$folder" "$secret"
    else
      mkdir -m 2777 "$folder"
    fi
    chgrp -R "$(pod_field "$1" .spec.securityContext.fsGroup)" "$folder"
    mounts+=("$folder:$path:$mode")
  done < <(pod_field "$1" '.spec | .volumes[] as $volume | .containers[0].volumeMounts[] | select(.name == $volume.name)
    | [.name, .mountPath, if .readOnly then "ro" else "rw" end, $volume.persistentVolumeClaim.claimName, $volume.secret]
    | map(. // "" | tostring) | join(",")')
}

# Prints the variables and the command of a pod's container as JSON, with each $(NAME) replaced.
resolve_command() { # pod
  local maps
  maps=$(get configmaps)
  jq --argjson maps "${maps:-null}" --argjson entrypoint "$(image_setting args)" --arg address "${pod_address[$1]}" '
    def expand($known): gsub("\\$\\((?<name>\\w+)\\)"; $known[.name] // error("no variable \(.name)"));
    .status.podIP = $address | . as $pod | .spec.containers[0]
    | ([.envFrom[]?.configMapRef as $wanted | ($maps.items // [] | map(select(.metadata.name == $wanted.name))[0].data)
        // if $wanted.optional then {} else error("no ConfigMap \($wanted.name)") end] | add) as $first
    | (reduce .env[] as $one ($first; . as $known | .[$one.name] =
        if $one.value then $one.value | expand($known)
        elif $one.valueFrom.resourceFieldRef then $pod.spec.containers[0].resources
          | getpath($one.valueFrom.resourceFieldRef.resource | split(".")) | capture("(?<count>[0-9]+)(?<unit>[MG])i")
          | (.count | tonumber) * {M: 1048576, G: 1073741824}[.unit] | tostring
        else $pod | getpath($one.valueFrom.fieldRef.fieldPath | split(".")) end)) as $variables
    | {variables: $variables, arguments: ((.command // $entrypoint) + .args) | map(expand($variables))}' \
    "$work/${pod_container[$1]}.json"
}

# A pod that is not ready has a name only if a headless service selects it, and publishes such pods.
publish_names() {
  local pod services
  services=$(get services)
  for pod in "${!pod_address[@]}"; do
    jq -r --slurpfile pod "$work/${pod_container[$pod]}.json" --arg address "${pod_address[$pod]}" '
      $pod[0] as $pod | .items[] | select(.metadata.name == $pod.spec.subdomain) | .spec
      | select(.clusterIP == "None" and .publishNotReadyAddresses and (.selector | inside($pod.metadata.labels)))
      | "\($pod.spec.hostname).\($pod.spec.subdomain)" | "\($address) \(.) \(.).\($pod.metadata.namespace).svc"' \
      <<<"$services"
  done >"$work/hosts.new"
  echo "127.0.0.1 localhost" | cat - "$work/hosts.new" >"$work/hosts"
}

in_pod() { # pod, command...
  in_container "${pod_container[$1]}" \
    "$(pod_field "$1" '.spec.securityContext | "\(.runAsUser):\(.runAsGroup)"')" "${@:2}"
}

# Starts a pod as soon as the controller has created it, each time at a new address.
start_pod() { # pod
  local name=pod$((++started)) command arguments
  eventually kubectl --namespace oarlock get --output json pod "$1"
  echo "$printed" >"$name.json"
  pod_container[$1]=$name pod_address[$1]=10.0.0.$started pod_start[$1]=$SECONDS
  pod_uid[$1]=$(pod_field "$1" .metadata.uid)
  prepare_volumes "$1"
  add_container "$name" $started "${mounts[@]}"
  if [ "$ip_version" = 6 ]; then
    pod_address[$1]=fd00::$started
    ip -n "$name" -4 address flush dev eth0
    ip -n "$name" address add "${pod_address[$1]}/64" dev eth0 nodad
  fi
  command=$(resolve_command "$1")
  jq -r '.variables | to_entries[] | "\(.key)=\(.value)"' <<<"$command" >>"$name/variables"
  mapfile -d '' arguments < <(jq -j '.arguments[] | ., "\u0000"' <<<"$command")
  pod_field "$1" '.spec.containers[0] | .ports as $ports | to_entries[] | select(.key | endswith("Probe"))
    | .value.httpGet as $get | "\(.key) :\($ports[] | select(.name == $get.port).containerPort)\($get.path)"' >"$name/probes"
  publish_names
  in_pod "$1" "${arguments[@]}" >"$name/log" 2>&1 &
  pod_process[$1]=$!
  echo "$name" >"$work/$1.container"
}

pod_log() { cat "$work/${pod_container[$1]}/log"; }

# Prints a pod's address for a URL.
pod_host() { if [[ ${pod_address[$1]} == *:* ]]; then echo "[${pod_address[$1]}]"; else echo "${pod_address[$1]}"; fi; }

# Succeeds also if the pod has no such probe.
probe() { # pod, kind of probe
  local target
  target=$(awk -v kind="$2" '$1 == kind { print $2 }' "$work/${pod_container[$1]}/probes")
  [ -n "$target" ] || return 0
  curl -sSf --noproxy '*' --max-time 5 "http://$(pod_host "$1")$target" || { pod_log "$1" && false; }
}

set_ready() { # pod, True or False
  kubectl --namespace oarlock patch pod "$1" --subresource status --patch "$(jq -n --arg uid "${pod_uid[$1]}" --arg is "$2" \
    '{metadata: {uid: $uid}, status: {phase: "Running", conditions: [{type: "Ready", status: $is}]}}')"
}

wait_until_ready() { # pod
  local kind
  for kind in startupProbe livenessProbe readinessProbe; do eventually probe "$1" $kind; done
  succeeds set_ready "$1" True
}

has_ended() { ! kill -0 "${pod_process[$1]}" 2>/dev/null; }

stop_pod() { # pod
  kill "${pod_process[$1]}" 2>/dev/null || true
  wait "${pod_process[$1]}" || true
  ip -n "${pod_container[$1]}" link set eth0 down
  unset "pod_uid[$1]" "pod_address[$1]"
}

# The controller then creates the pod again.
delete_pod() { # pod
  stop_pod "$1"
  succeeds kubectl --namespace oarlock delete pod "$1"
}

# One round of a kubelet: stops deleted pods, starts new ones, restarts those that ended, and reports which are ready.
sync_pods() {
  local list pod uid reported is_ready
  list=$(get pods | jq -r '.items[] | "\(.metadata.name) \(.metadata.uid) \(.status.conditions[0].status)"')
  for pod in "${!pod_uid[@]}"; do
    [[ $list == *"${pod_uid[$pod]}"* ]] || stop_pod "$pod"
  done

  while read -r -u 3 pod uid reported; do
    [ -n "$uid" ] || continue
    if [ -n "${pod_uid[$pod]:-}" ] && has_ended "$pod" && [ $((SECONDS - pod_start[$pod])) -ge 10 ]; then stop_pod "$pod"; fi
    [ -n "${pod_uid[$pod]:-}" ] || start_pod "$pod"

    is_ready=False
    if ! has_ended "$pod" && probe "$pod" readinessProbe >/dev/null 2>&1; then is_ready=True; fi
    # This fails if the pod was deleted meanwhile.
    [ "$is_ready" = "$reported" ] || set_ready "$pod" $is_ready >/dev/null 2>&1 || true
  done 3<<<"$list"
}

# Stands in for `kubectl exec [-i] POD -- COMMAND...`. It runs beside sync_pods, and so reads the container from a file.
exec_in_pod() {
  local input=/dev/null
  if [ "$1" = -i ]; then input=/dev/stdin && shift; fi
  pod_container[$1]=$(<"$work/$1.container")
  (in_pod "$1" "${@:3}" <$input)
}
