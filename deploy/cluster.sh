#!/usr/bin/env bash
# Starts or stops three members on loopback: deploy/cluster.sh start|serve|usage|stop|status|endpoints BIN_DIR
# `serve` starts them, and needs no `oarlock` unless TLS is on. `usage` says how to use `oarlock`. `start` does both.
# Nodes that run already go on. If BIN_DIR has another oarlockd than they run, they are restarted one after the other, so
# that the cluster serves all the time.
# Data and logs are in $OARLOCK_CLUSTER_DIR (default: ~/.cache/oarlock/cluster). $OARLOCK_CLUSTER_SHIFT
# (default: 0) is added to all ports, so that a second cluster can run beside the first. With TLS=1 members and clients use
# TLS with certificates; such a cluster has a directory of its own.
set -euo pipefail

action=${1:?start, serve, usage, stop, status or endpoints}
bin=${2:?directory of oarlockd and oarlock}
tls=${TLS:-}
dir=${OARLOCK_CLUSTER_DIR:-$HOME/.cache/oarlock/cluster${tls:+-tls}}
scheme=http${tls:+s}
certs=$dir/certs
shift_by=${OARLOCK_CLUSTER_SHIFT:-0}
names=(n1 n2 n3)

client_port() { case $1 in n1) p=2379 ;; n2) p=22379 ;; n3) p=32379 ;; esac; echo $((p + shift_by)); }
peer_port() { echo $(($(client_port "$1") + 1)); }
endpoints() { for n in "${names[@]}"; do echo "$scheme://127.0.0.1:$(client_port "$n")"; done | paste -sd ,; }
members() { for n in "${names[@]}"; do echo "$n=$scheme://127.0.0.1:$(peer_port "$n")"; done | paste -sd ,; }
# Whether a node runs. Its process id may belong to another process by now, or to one that has ended but was not reaped.
# For a moment after its start, the process is still this script.
running() { # name
  [ -f "$dir/$1.pid" ] || return 1
  local words process
  process=/proc/$(cat "$dir/$1.pid")
  # While a process becomes another program it has no command line, but a file that it runs.
  while words=$(tr '\0' ' ' 2>/dev/null <"$process/cmdline"); [ -z "$words" ] && [ -e "$process/exe" ]; do :; done
  grep -q -e oarlockd -e "${0##*/}" <<<"$words"
}

# Whether a node runs another program than BIN_DIR has. /proc has the program of a process even if its file was removed.
outdated() { running "$1" && ! cmp -s "/proc/$(cat "$dir/$1.pid")/exe" "$bin/oarlockd"; }

make_certificates() {
  local name flags=()
  for name in "${names[@]}"; do flags+=(--member "$name=127.0.0.1"); done
  "$bin/oarlock" certs make "$certs" --user me "${flags[@]}" >/dev/null
}

start_node() { # name
  if outdated "$1"; then return; fi
  if running "$1"; then echo "$1 runs already (pid $(cat "$dir/$1.pid"))"; return; fi
  local client peer secure=()
  client="$scheme://127.0.0.1:$(client_port "$1")"
  peer="$scheme://127.0.0.1:$(peer_port "$1")"
  if [ -n "$tls" ]; then
    secure=(--cert-file "$certs/member-$1.crt" --key-file "$certs/member-$1.key"
      --client-cert-auth --trusted-ca-file "$certs/ca.crt"
      --peer-cert-file "$certs/member-$1.crt" --peer-key-file "$certs/member-$1.key"
      --peer-trusted-ca-file "$certs/ca.crt")
  fi
  setsid "$bin/oarlockd" --name "$1" --data-dir "$dir/$1" \
    --listen-client-urls "$client" --advertise-client-urls "$client" \
    --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" \
    --initial-cluster "$(members)" --initial-cluster-token make-cluster --initial-cluster-state new \
    "${secure[@]}" >>"$dir/$1.log" 2>&1 </dev/null &
  echo $! >"$dir/$1.pid"
}

complain() { # name, what happened
  echo "$1 $2; the last lines of $dir/$1.log:" >&2
  tail -n 3 "$dir/$1.log" >&2
}

ask() { # URL
  if [ -n "$tls" ]; then set -- "$1" --cacert "$certs/ca.crt" --cert "$certs/user-me.crt" --key "$certs/user-me.key"; fi
  curl -fsS -m 1 "$@"
}

wait_ready() {
  local deadline=$((SECONDS + 60)) name
  for name in "${names[@]}"; do
    until ask "$scheme://127.0.0.1:$(client_port "$name")/readyz" >/dev/null 2>&1; do
      for other in "${names[@]}"; do
        running "$other" || { complain "$other" "ended right after its start"; return 1; }
      done
      [ $SECONDS -lt $deadline ] || { complain "$name" "did not become ready in time"; return 1; }
      sleep 0.2
    done
  done
}

stop_node() { # name
  if running "$1"; then
    local pid
    pid=$(cat "$dir/$1.pid")
    kill "$pid" 2>/dev/null || true
    for _ in $(seq 150); do kill -0 "$pid" 2>/dev/null || break; sleep 0.1; done
    if kill -9 "$pid" 2>/dev/null; then echo "$1 did not stop by itself and was killed"; else echo "$1 stopped"; fi
  fi
  rm -f "$dir/$1.pid"
}

serve() {
  local name started=()
  mkdir -p "$dir"
  [ -z "$tls" ] || make_certificates
  for name in "${names[@]}"; do running "$name" || started+=("$name"); start_node "$name"; done
  wait_ready || { for name in "${started[@]}"; do stop_node "$name"; done; exit 1; }
  for name in "${names[@]}"; do
    outdated "$name" || continue
    echo "$name runs another program than $bin/oarlockd and is restarted"
    stop_node "$name"
    start_node "$name"
    wait_ready || exit 1
  done
  local url
  url=$scheme://127.0.0.1:$(client_port n1)
  cat <<END

Three members serve. Data and logs: $dir

  web console: $url/console/
  curl ${tls:+--cacert $certs/ca.crt --cert $certs/user-me.crt --key $certs/user-me.key }$url/health

END
}

usage() {
  cat <<END

To use the cluster from the command line:

  export OARLOCK_ENDPOINTS=$(endpoints)${tls:+
  export OARLOCK_CACERT=$certs/ca.crt OARLOCK_CERT=$certs/user-me.crt OARLOCK_CERT_KEY=$certs/user-me.key}
  export PATH=$bin:\$PATH
  oarlock status
  oarlock put /greeting hello
  oarlock get /greeting
  oarlock watch --prefix /           # in another terminal

Stop it with: make stop${tls:+ TLS=1}
END
}

case $action in
  start)
    serve
    usage
    ;;
  serve | usage)
    "$action"
    ;;
  stop)
    for name in "${names[@]}"; do stop_node "$name"; done
    echo "Data and logs stay in $dir; remove it to begin anew."
    ;;
  status)
    for name in "${names[@]}"; do if running "$name"; then echo "$name runs"; else echo "$name is stopped"; fi; done
    ;;
  endpoints)
    endpoints
    ;;
  *)
    echo "unknown action: $action (start, serve, usage, stop, status or endpoints)" >&2
    exit 2
    ;;
esac
