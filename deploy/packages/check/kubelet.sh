# shellcheck shell=bash disable=SC2154,SC2016 # others set the variables; quoted commands run elsewhere
# Does the work of a kubelet and of the cluster's DNS for kubernetes.sh: starts pods as the API server describes them.

declare -A pod_container pod_process pod_address
started=0

get() { kubectl --namespace oarlock get --output json --ignore-not-found "$@"; }

# Prints a part of the description of a pod that was started.
pod_field() { jq -r "$2" "$work/${pod_container[$1]}.json"; }

# Sets `mounts` to the volumes of a pod, and fills those of Secrets.
prepare_volumes() { # pod
  local name path mode claim secret permissions optional folder key content
  mounts=()
  while IFS=, read -r name path mode claim secret permissions optional; do
    if [ -n "$claim" ]; then
      folder=$work/volumes/$(get persistentvolumeclaim "$claim" | jq -er .metadata.uid)
      mkdir -p "$folder/lost+found"
      chmod 2775 "$folder"
    else
      folder=$work/${pod_container[$1]}-$name
      mkdir "$folder"
      [ "$optional" = true ] || [ -n "$(get secret "$secret")" ] || fail "$1 needs the Secret $secret"
      while read -r key content; do
        base64 -d <<<"$content" | install -m "$(printf %o "$permissions")" /dev/stdin "$folder/$key"
      done < <(get secret "$secret" | jq -r '.data | to_entries[] | "\(.key) \(.value)"')
    fi
    chgrp -R "$(pod_field "$1" .spec.securityContext.fsGroup)" "$folder"
    mounts+=("$folder:$path:$mode")
  done < <(pod_field "$1" '.spec | .volumes[] as $volume | .containers[0].volumeMounts[] | select(.name == $volume.name)
    | [.name, .mountPath, if .readOnly then "ro" else "rw" end, $volume.persistentVolumeClaim.claimName,
       ($volume.secret | .secretName, .defaultMode, .optional)] | map(. // "" | tostring) | join(",")')
}

# Prints the variables and the command of a pod's container as JSON, with each $(NAME) replaced.
resolve_command() { # pod
  local maps
  maps=$(get configmaps)
  jq --argjson maps "${maps:-null}" --argjson entrypoint "$(image_setting args)" '
    def expand($known): gsub("\\$\\((?<name>\\w+)\\)"; $known[.name] // error("no variable \(.name)"));
    . as $pod | .spec.containers[0]
    | ([.envFrom[].configMapRef as $wanted | ($maps.items // [] | map(select(.metadata.name == $wanted.name))[0].data)
        // if $wanted.optional then {} else error("no ConfigMap \($wanted.name)") end] | add) as $first
    | (reduce .env[] as $one ($first; . as $known | .[$one.name] =
        if $one.value then $one.value | expand($known)
        else $pod | getpath($one.valueFrom.fieldRef.fieldPath | split(".")) end)) as $variables
    | {variables: $variables, arguments: ((.command // $entrypoint) + .args) | map(expand($variables))}' \
    "$work/${pod_container[$1]}.json"
}

# A pod that is not ready has a name only if a headless service selects it, and publishes such pods.
publish_names() {
  local pod
  for pod in "${!pod_address[@]}"; do
    get services | jq -r --slurpfile pod "$work/${pod_container[$pod]}.json" --arg address "${pod_address[$pod]}" '
      $pod[0] as $pod | .items[] | select(.metadata.name == $pod.spec.subdomain) | .spec
      | select(.clusterIP == "None" and .publishNotReadyAddresses and (.selector | inside($pod.metadata.labels)))
      | "\($pod.spec.hostname).\($pod.spec.subdomain)" | "\($address) \(.) \(.).\($pod.metadata.namespace).svc"'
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
  pod_container[$1]=$name pod_address[$1]=10.0.0.$started
  prepare_volumes "$1"
  add_container "$name" $started "${mounts[@]}"
  command=$(resolve_command "$1")
  jq -r '.variables | to_entries[] | "\(.key)=\(.value)"' <<<"$command" >>"$name/variables"
  mapfile -d '' arguments < <(jq -j '.arguments[] | ., "\u0000"' <<<"$command")
  publish_names
  in_pod "$1" "${arguments[@]}" >"$name/log" 2>&1 &
  pod_process[$1]=$!
}

pod_log() { cat "$work/${pod_container[$1]}/log"; }

probe() { # pod, kind of probe
  local target
  target=$(pod_field "$1" ".spec.containers[0] | .$2.httpGet as \$get | .ports[] | select(.name == \$get.port)
    | \":\(.containerPort)\(\$get.path)\"")
  curl -sSf --noproxy '*' --max-time 5 "http://${pod_address[$1]}$target" || { pod_log "$1" && false; }
}

wait_until_ready() { # pod
  local kind
  for kind in startupProbe livenessProbe readinessProbe; do eventually probe "$1" $kind; done
  succeeds kubectl --namespace oarlock patch pod "$1" --subresource status \
    --patch '{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}'
}

# The controller then creates the pod again.
delete_pod() { # pod
  kill "${pod_process[$1]}" 2>/dev/null || true
  wait "${pod_process[$1]}" || true
  ip -n "${pod_container[$1]}" link set eth0 down
  succeeds kubectl --namespace oarlock delete pod "$1"
}
