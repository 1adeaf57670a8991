#!/usr/bin/env bash
# Runs the examples of docs/languages.md against each other, on a cluster of cluster.sh:
#
#   examples.sh CLUSTER_DIR JETCD_JARS_DIR
#
# The example for curl takes the lock, and all programs must wait for it. After its release, each must write under the
# lock.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cluster=${1:?directory of the cluster}
jars=${2:?directory with the jars of jetcd}
page=$here/../../docs/languages.md
endpoints=$("$here/cluster.sh" endpoints "$cluster")
member=${endpoints%%,*}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
languages=(go java)
declare -A files=([go]=main.go [java]=Main.java)

run_example() { # language
  local file=$scratch/${files[$1]} runner
  sed -n "/^\`\`\`$1\$/,/^\`\`\`\$/p" "$page" | sed '1d;$d' >"$file"
  case $1 in
    go) runner=(env -C "$here/go" go run) ;;
    java) runner=(java -cp "$jars/*") ;;
  esac
  OARLOCK_ENDPOINTS=$endpoints timeout 280 "${runner[@]}" "$file" 2>&1 | tail -n 1 >"$scratch/$1.out"
  touch "$scratch/$1.ended"
}

report() { # language, name of the check
  local said
  said=$(cat "$scratch/$1.out")
  case $said in "written: true") echo "ok $2" ;; *) echo "FAIL $2: $said" ;; esac
}

run_curl_line() { # path of the call
  grep "^curl .*/v3/$1 " "$page" | sed "s,http://127.0.0.1:2379,$member," | sh >/dev/null
}

# Prints the number of processes that hold the lock or wait for it.
queue_length() {
  local range
  range="\"key\": \"$(printf /locks/report/ | base64)\", \"range_end\": \"$(printf /locks/report0 | base64)\""
  curl -s "$member/v3/kv/range" -d "{$range, \"count_only\": true}" | sed -nE 's/.*"count": ?"([0-9]+)".*/\1/p'
}

run_curl_line lease/grant
run_curl_line lock/lock
for language in "${languages[@]}"; do run_example "$language" & done
until [ "$(queue_length)" = 3 ] || compgen -G "$scratch/*.ended" >/dev/null; do sleep 0.2; done
if ended=$(cd "$scratch" && compgen -G '*.ended'); then
  echo "FAIL all wait for the lock of curl: ${ended//$'\n'/ }"
else
  echo "ok all wait for the lock of curl"
fi
run_curl_line lease/revoke
wait
for language in "${languages[@]}"; do report "$language" "$language"; done
echo "1..3"
