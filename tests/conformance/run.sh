#!/usr/bin/env bash
# Runs suites of checks with third-party clients of etcd, on real etcd and on Oarlock, and prints how many checks
# succeed on each:
#
#   run.sh [--prepare] [--quick] [--only-oarlock] [--tls | --login password | --login certificate] BIN_DIR [suite...]
#
# BIN_DIR contains oarlockd and the checks of the suite rust, which are built if they are missing. Suites:
# transcript-3.4 transcript-3.5 transcript-3.6 transcript-3.7 go go-3.7 kubernetes rust python node jetcd examples watch-load
# restarts robustness; by default all but the two of 3.7. --quick runs the Rust client's checks, and compares etcdctl with
# the stored record of real etcd. The programs for a suite are downloaded and built below ~/.cache/oarlock/conformance;
# --prepare does only that. With --tls, all connections use TLS, and clients must present a certificate. With --login,
# authentication is also enabled from the beginning, and the suites log in as root by a password or by that certificate;
# checks that enable authentication are left out. OARLOCK_ROBUSTNESS_SEEDS has the seeds of robustness, separated by spaces.
#
# Fails if a check fails on Oarlock but not on etcd, or if a client exits before all of its checks have run. Suites that
# cannot be prepared are skipped. With OARLOCK_REQUIRE=all, as in CI, a skipped suite is a failure, too.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cache=${OARLOCK_CONFORMANCE_CACHE:-$HOME/.cache/oarlock/conformance}
servers=(etcd oarlock)
quick='' only_prepare=''
way=clear
while [[ ${1:-} == --* ]]; do
  case $1 in
    --quick) quick=1 servers=(oarlock) ;;
    --only-oarlock) servers=(oarlock) ;;
    --prepare) only_prepare=1 ;;
    --tls) way=tls ;;
    --login)
      case ${2:-} in password | certificate) way=$2 ;; *) echo "--login password or --login certificate" >&2; exit 2 ;; esac
      shift ;;
    *) echo "unknown option: $1" >&2; exit 2 ;;
  esac
  shift
done
bin=$(cd "${1:?directory of oarlockd}" && pwd)
OARLOCKD=$bin/oarlockd
shift
suites=("$@")
if [ ${#suites[@]} -eq 0 ]; then
  suites=(transcript-3.{4,5,6} go kubernetes rust python node jetcd examples watch-load restarts robustness)
  [ -z "$quick" ] || suites=(rust transcript-3.6)
fi
# deploy/setup.sh installs Go there if the machine has no Go, or an old version.
PATH=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/go-1.26/bin:$PATH
results=$cache/results
[ "$way" = clear ] || results+=-$way
read -ra seeds <<<"${OARLOCK_ROBUSTNESS_SEEDS:-$(date +%s)}"
scratch=$(mktemp -d)
mkdir -p "$results"
export OARLOCKD ETCD TRANSCRIPT=$cache/transcript GOTOOLCHAIN=local GOFLAGS=-buildvcs=false
trap 'stop_all; rm -rf "$scratch"' EXIT

stop_all() { for dir in "$scratch"/*/; do [ ! -f "$dir/kind" ] || "$here/cluster.sh" stop "$dir"; done; }

# Makes certificates, and sets the environment variables with which etcdctl and the suites connect.
secure() {
  export CERTIFICATES=$scratch/certificates ETCDCTL_CACERT=$scratch/certificates/ca.crt
  "$bin/oarlock" certs make "$CERTIFICATES" --member all=127.0.0.1 --user root >/dev/null || exit 1
  [ "$way" = password ] || export ETCDCTL_CERT=$CERTIFICATES/user-root.crt ETCDCTL_KEY=$CERTIFICATES/user-root.key
}

# Adds the user root and enables authentication. All later requests are made as root.
log_in() { # endpoints
  local call
  for call in 'user/add {"name":"root","password":"rootpw"}' 'role/add {"name":"root"}' \
    'user/grant {"user":"root","role":"root"}' 'enable {}'; do
    curl -fsS --cacert "$ETCDCTL_CACERT" --cert "$CERTIFICATES/user-root.crt" --key "$CERTIFICATES/user-root.key" \
      -d "${call#* }" "${1%%,*}/v3/auth/${call%% *}" >/dev/null || return 1
  done
  export AUTHENTICATED=1
  [ "$way" = certificate ] || export ETCDCTL_USER=root:rootpw
  sleep 0.5 # until every member has applied the change
}

# Prints the names of the programs that a suite needs.
tools() { # suite
  case $1 in
    transcript-* | go | go-3.7 | kubernetes | watch-load | restarts | robustness) echo go ;;
    rust) echo cargo ;;
    python) echo python3 ;;
    node) echo node npm ;;
    jetcd) echo java javac mvn ;;
    examples) echo go java javac mvn ;;
    *) echo "suite-$1" ;;
  esac
}

go_build() { # directory of the module, package, output
  mkdir -p "$(dirname "$3")" && (cd "$1" && go build -o "$3" "./$2")
}

# A program with a fixed version is built only once.
go_build_once() { [ -x "$3" ] || go_build "$@"; }

# Prints why a suite cannot run with these options, or nothing if it can.
unfit() { # suite
  case ${#servers[@]}-$1 in 1-transcript-3.[457]) echo "only etcdctl 3.6 has a kept record of etcd; leave out --only-oarlock" ;; esac
  case $way-$1 in
    clear-*) ;;
    *-examples) echo "the programs of the manual speak clear text" ;;
    *-robustness) echo "the clients of etcd's validator speak clear text" ;;
    password-transcript-* | certificate-transcript-*)
      [ ${#servers[@]} -eq 2 ] || echo "there is no kept record of etcd with a login; leave out --only-oarlock" ;;
  esac
}

# Builds the programs for a suite. After a failure, the last line of output has the reason.
prepare() { # suite
  local tool
  for tool in $(tools "$1"); do
    command -v "$tool" >/dev/null || { echo "$tool is not installed"; return 1; }
  done
  case $1 in
    transcript-*)
      go_build_once "$here/etcd/${1#transcript-}" etcdctl "$cache/${1#transcript-}/etcdctl" &&
        (cd "$here/go" && go test ./transcript) && go_build "$here/go" transcript "$TRANSCRIPT" ;;
    go) go_build "$here/go" suite "$cache/suite" ;;
    go-3.7) (cd "$here/go" && go build -modfile client-3.7.mod -o "$cache/suite-3.7" ./suite) ;;
    watch-load) go_build "$here/go" watchload "$cache/watchload" ;;
    restarts) go_build "$here/go" restarts "$cache/restarts" ;;
    robustness) go -C "$here/robustness" vet . && go_build "$here/robustness" . "$cache/robustness" ;;
    kubernetes) "$here/kubernetes/build.sh" "$cache" ;;
    rust)
      # The client's TLS support is not a part of the libraries that the workspace shares.
      if [ "$way" != clear ]; then
        (cd "$here/rust" && cargo build --locked --features tls --target-dir "$cache/rust")
      elif [ ! -x "$bin/conformance-etcd-client" ]; then
        (cd "$here/rust" && cargo build --release --locked --target-dir "$(dirname "$bin")")
      fi ;;
    python)
      { [ -x "$cache/python/bin/pip" ] || python3 -m venv "$cache/python"; } &&
        "$cache/python/bin/pip" install -q -r "$here/python/requirements.txt" ;;
    node) mkdir -p "$cache/node" && cp "$here/node/package.json" "$cache/node" && (cd "$cache/node" && npm install) ;;
    jetcd)
      mkdir -p "$cache/jetcd/classes" &&
        { [ -d "$cache/jetcd/lib" ] || (cd "$here/jetcd" && mvn -q -B "-Dbuild=$cache/jetcd" \
          dependency:copy-dependencies "-DoutputDirectory=$cache/jetcd/lib"); } &&
        javac -d "$cache/jetcd/classes" -cp "$cache/jetcd/lib/*" "$here"/jetcd/src/main/java/conformance/*.java ;;
    examples) prepare jetcd ;;
  esac 2>&1
}

# Prints a line for each check, `ok NAME` or `FAIL NAME: why`, and finally `1..N` with their number.
run_suite() { # suite, server, directory of the running cluster
  local endpoints record
  endpoints=$("$here/cluster.sh" endpoints "$3")
  case $1 in
    transcript-*)
      record="$results/$1-$2.record"
      "$here/transcript.sh" "$cache/${1#transcript-}/etcdctl" "$3" | sed 's,https://,http://,g' >"$record" || return
      if [ "$2" = etcd ]; then
        sed -n 's/^\$ /ok /p' "$record"
        echo "1..$(grep -c '^\$ ' "$record")"
      else
        "$TRANSCRIPT" compare "$(reference "$1")" "$record" "$here/transcripts/expected-differences.txt" "${1#transcript-}"
      fi ;;
    go) "$cache/suite" -endpoints "$endpoints" ;;
    go-3.7) "$cache/suite-3.7" -endpoints "$endpoints" ;;
    watch-load) "$cache/watchload" -cluster "$3" -control "$here/cluster.sh" ;;
    restarts) "$cache/restarts" -cluster "$3" -control "$here/cluster.sh" ;;
    robustness) "$cache/robustness" -cluster "$3" -control "$here/cluster.sh" -reports "$results/$1-$2" "${seeds[@]}" ;;
    kubernetes)
      ENDPOINTS=$endpoints "$cache/kubernetes.test" -test.v -test.parallel 1 -test.timeout 15m >"$results/$1-$2.out"
      [ $? -le 1 ] || return 2 # Go's test programs exit with 2 after a panic or a timeout
      # The last line says PASS or FAIL. It is missing if a test has ended the program.
      grep -qaE '(PASS|FAIL)$' "$results/$1-$2.out" || return 2
      # The tests also pass if Kubernetes falls back to reading in pages.
      grep -qa 'RangeStream answered' "$results/$1-$2.err" || { echo "no RangeStream was answered" >&2; return 2; }
      sed -nE 's/^--- PASS: ([^ ]+).*/ok \1/p; s/^--- FAIL: ([^ ]+).*/FAIL \1/p' <(tr -d '\000' <"$results/$1-$2.out")
      echo "1..$(tr -d '\000' <"$results/$1-$2.out" | grep -cE '^--- (PASS|FAIL): ')" ;;
    rust) "$rust/conformance-etcd-client" "$endpoints" ;;
    python)
      # These variables would make its HTTP client trust no other CAs.
      env -u REQUESTS_CA_BUNDLE -u CURL_CA_BUNDLE "$cache/python/bin/python" "$here/python/suite.py" "$endpoints" ;;
    node) NODE_PATH=$cache/node/node_modules node "$here/node/suite.js" "$endpoints" ;;
    jetcd) java -cp "$cache/jetcd/classes:$cache/jetcd/lib/*" conformance.Suite "$endpoints" ;;
    examples) "$here/examples.sh" "$3" "$cache/jetcd/lib" ;;
  esac 2>"$results/$1-$2.err"
}

# Prints the path of the record of real etcd's output: the new one, or else the stored one.
reference() { # suite
  if [ "${#servers[@]}" -eq 2 ]; then echo "$results/$1-etcd.record"; else echo "$here/transcripts/etcd-${1#transcript-}.record"; fi
}

# Prints the checks that fail on Oarlock, without those that have just failed on etcd, too. In the suite robustness, each
# server has a history of its own, so a failure on etcd excuses nothing.
broken() { # suite
  failed() { [ ! -f "$1" ] || sed -nE 's/^FAIL ([^:]*).*/\1/p' "$1" | sort; }
  if [ "${#servers[@]}" -eq 2 ] && [ "$1" != robustness ]; then
    comm -23 <(failed "$results/$1-oarlock.log") <(failed "$results/$1-etcd.log")
  else
    failed "$results/$1-oarlock.log"
  fi
}

# Prints why the log of a suite is incomplete because its client exited early, or nothing if the log is complete.
cut_short() { # log, exit code of the client
  local planned reported
  planned=$(sed -n 's/^1\.\.//p' "$1")
  reported=$(grep -cE '^(ok|FAIL) ' "$1")
  if [ "$reported" != "$planned" ]; then
    echo "the client ended early, with exit code $2, after $reported of ${planned:-its} checks"
  elif [ "$reported" -eq 0 ]; then
    echo "there was nothing to check"
  elif [ "$2" -ne 0 ] && ! grep -q '^FAIL ' "$1"; then
    echo "all checks hold, but the client ended with exit code $2"
  fi
}

# Reports a skipped suite, and fails if no suite may be skipped.
skip() { # suite, reason
  echo "skipped: conformance: $1: $2"
  case ",${OARLOCK_REQUIRE:-}," in *,all,* | *,conformance,*) status=1 ;; esac
}

# Prints flags for the servers: a short log, bookmarks as often as Kubernetes' tests expect, and the way to log in.
flags() { # suite, server
  [ "$2" != etcd ] || echo "--logger=zap --log-level=error"
  [ "$1" != kubernetes ] || echo "--watch-progress-notify-interval=1s"
  [ "$1" != robustness ] || echo "--watch-progress-notify-interval=100ms" # most watches last half a second
  case $way in
    tls) echo "--client-cert-auth=false --trusted-ca-file=$CERTIFICATES/ca.crt" ;;
    password) echo "--client-cert-auth=false" ;;
  esac
}

rust=$bin
if [ "$way" != clear ]; then secure && rust=$cache/rust/debug; fi
table=()
status=0
for suite in "${suites[@]}"; do
  unfit=$(unfit "$suite")
  if [ -n "$unfit" ]; then
    table+=("| $suite | left out: $unfit | |")
    continue
  fi
  if ! prepare "$suite" >"$scratch/prepare.log"; then
    reason=$(tail -n 1 "$scratch/prepare.log" | cut -c 1-200)
    skip "$suite" "$reason"
    table+=("| $suite | skipped: $reason | |")
    continue
  fi
  [ -z "$only_prepare" ] || continue
  cells=()
  case $suite in *-3.7 | kubernetes) version=3.7 ;; *) version=3.6 ;; esac
  ETCD=$cache/$version/etcd
  for server in "${servers[@]}"; do
    if [ "$server" = etcd ] && ! go_build_once "$here/etcd/$version" etcd "$ETCD" 2>"$scratch/prepare.log"; then
      skip "$suite on etcd" "$(tail -n 1 "$scratch/prepare.log" | cut -c 1-200)"
      cells+=("skipped: etcd cannot be built here")
      continue
    fi
    cluster="$scratch/$suite-$server"
    log="$results/$suite-$server.log"
    # shellcheck disable=SC2046 # several words
    if ! "$here/cluster.sh" start "$server" "$cluster" $(flags "$suite" "$server"); then
      cells+=("does not start"); status=1
      continue
    fi
    began=$SECONDS
    (
      case $way in
        password | certificate)
          log_in "$("$here/cluster.sh" endpoints "$cluster")" || { echo "FAIL log in as root"; exit 1; } ;;
      esac
      run_suite "$suite" "$server" "$cluster"
    ) >"$log"
    cut_short=$(cut_short "$log" $?)
    "$here/cluster.sh" stop "$cluster"
    good=$(grep -c '^ok ' "$log"); bad=$(grep -c '^FAIL ' "$log")
    cells+=("$good of $((good + bad)), $((SECONDS - began)) s${cut_short:+; $cut_short}")
    if [ -n "$cut_short" ]; then
      status=1
      echo "FAIL $suite on $server: $cut_short"
      tail -n 12 "$results/$suite-$server.err"
    fi
    if [ "$server" = oarlock ] && [ -n "$(broken "$suite")" ]; then
      status=1
      grep -A 12 '^FAIL ' "$log" | head -n 60
    fi
  done
  if [ ${#servers[@]} -eq 1 ]; then cells=("not run" "${cells[@]}"); fi
  table+=("| $suite | ${cells[0]} | ${cells[1]} |")
done
[ -z "$only_prepare" ] || exit $status
printf '%s\n' "| suite | etcd | Oarlock |" "| --- | --- | --- |" "${table[@]}"
echo "Each check's result: $results"
exit $status
