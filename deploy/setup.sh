#!/usr/bin/env bash
# Installs the packages that a bare Debian with a Rust toolchain lacks to build Oarlock. Does nothing, and asks for no rights,
# if nothing is missing. Where it cannot install packages, it names them. An option adds what one of make's targets needs:
#
#   --quick-tests  make test          --lint      make lint, licenses    --packages        make packages
#   --tests        make test-all      --findings  make findings          --check-packages  make check-packages
#   --pgo          make fast          --console   make console           --old-glibc       make release
#   --fuzz         make fuzz          --clients   make test-clients      --conformance     make conformance
#   --etcd-move    make etcd-move     --site      make site
set -euo pipefail
cd "$(dirname "$0")/.."
if [ $# -gt 0 ] && ! grep -qE -e "^#.* $1 +make " deploy/setup.sh; then
  sed -n '2,/^[^#]/s/^# \?//p' deploy/setup.sh >&2
  exit 2
fi

missing=()
need() { # command that succeeds if the package is there, package
  if ! eval "$1" >/dev/null 2>&1; then missing+=("$2"); fi
}
# libclang-cpp.so is another library, and often there without this one. As in bindgen, LIBCLANG_PATH names the library
# or its folder.
has_libclang() {
  local folder
  [ ! -f "${LIBCLANG_PATH:-}" ] || return 0
  for folder in ${LIBCLANG_PATH:+"$LIBCLANG_PATH"} /usr/lib* /usr/lib*/* /usr/lib*/llvm*/lib* /usr/local/lib*; do
    if compgen -G "$folder/libclang.so*" || compgen -G "$folder/libclang-[0-9]*.so*"; then return 0; fi
  done
  return 1
}
need "command -v c++" g++
need "command -v make" make
need "command -v protoc" protobuf-compiler # the raft crate's schemas are compiled with it
need "ls /usr/include/google/protobuf/descriptor.proto" libprotobuf-dev # schemas that the crate etcd-client of the tests imports
need has_libclang libclang-dev # for RocksDB's bindings
need "command -v curl" curl
need "! command -v mvn || command -v unzip" unzip # unpacks RocksDB's own build, which mvn downloads
if [ "${1:-}" = --quick-tests ] || [ "${1:-}" = --tests ]; then
  need "command -v setpriv" util-linux # servers that end with their test
  need "command -v openssl" openssl # makes certificates as users do
  need "command -v script" bsdutils # a terminal for the command line
fi
if [ "${1:-}" = --lint ]; then
  need "command -v shellcheck" shellcheck
  need "python3 -c 'import ensurepip'" python3-venv # for ruff and mypy
fi
if [ "${1:-}" = --pgo ]; then
  # Reads what programs of the same compiler count; older ones do not.
  own="$(rustc --print sysroot)/lib/rustlib/*/bin"
  need "ls $own/llvm-profdata || ls /usr/lib/llvm-19/bin/llvm-profdata || ls /usr/lib/llvm-[2-9]?/bin/llvm-profdata" llvm-19
fi
if [ "${1:-}" = --packages ]; then
  need "command -v dh" debhelper
  need "command -v help2man" help2man
  need "command -v python3" python3 # collects the licenses
fi
if [ "${1:-}" = --site ]; then
  need "command -v python3" python3 # collects the pages, and checks the links
fi
if [ "${1:-}" = --console ]; then
  need "command -v chromium" chromium
  need "command -v pk12util" libnss3-tools # gives the browser a certificate
  need "command -v chromedriver" chromium-driver
  need "/usr/bin/python3 -c 'import selenium'" python3-selenium
  need "ls /usr/share/fonts/*/inter" fonts-inter # for screenshots; the console loads no fonts
  need "command -v npm" npm # installs axe-core
fi
if [ "${1:-}" = --check-packages ]; then
  need "command -v mmdebstrap" mmdebstrap # installs a bare Debian in a folder
  need "command -v systemd-nspawn" systemd-container # boots it
  need "command -v buildah" buildah # builds the image without a Docker engine
  need "command -v umoci" umoci # unpacks it
  need "command -v ip" iproute2
  need "command -v jq" jq
  need "command -v openssl" openssl
  need "command -v pgrep" procps
fi
if [ "${1:-}" = --clients ]; then
  need "python3 -c 'import ensurepip'" python3-venv # for gevent
fi
if [ "${1:-}" = --tests ] || [ "${1:-}" = --clients ]; then
  need "ls /usr/sbin/haproxy" haproxy # balances the connections of the client libraries
fi
if [[ ${1:-} =~ ^--(tests|clients|lint)$ ]]; then
  need "command -v npm" npm # for the TypeScript client, which needs Node 20: Debian 13 has it
  need "command -v mvn" maven # for the Java client
  need "command -v javac" default-jdk-headless
fi
if [ "${1:-}" = --tests ] || [ "${1:-}" = --conformance ]; then
  need "ls /usr/include/zookeeper/zookeeper.h && ls /usr/lib/*/libzookeeper_mt.so" libzookeeper-mt-dev # ZooKeeper's C client
  # The tests of Kerberos start a KDC in a temporary directory.
  need "ls /usr/sbin/krb5kdc" krb5-kdc
  need "ls /usr/sbin/kadmin.local" krb5-admin-server
  need "command -v kinit" krb5-user
  need "command -v krb5-config" libkrb5-dev # pip compiles kazoo's Kerberos module
  need "ls /usr/include/python3*/Python.h" python3-dev
fi
if [ "${1:-}" = --conformance ]; then
  need "command -v openssl" openssl # certificates for ZooKeeper's clients
  need "python3 -c 'import ensurepip'" python3-venv # for the clients in Python
  need "ls /usr/lib/postgresql/*/bin/postgres" postgresql # for Patroni
  # ClickHouse's library, without its service. Its suite needs the version of Debian 12.
  need "ls /usr/lib/*/libclickhouse.so.* || ! grep -q bookworm /etc/os-release" clickhouse-common
fi
if [ "${1:-}" = --etcd-move ]; then
  need "ls /usr/sbin/haproxy" haproxy # leads the clients from etcd to Oarlock
  need "command -v socat" socat # sends commands to HAProxy
  need "command -v openssl" openssl
  need "/usr/bin/python3 -c 'import ensurepip'" python3-venv # installs Patroni
  need "ls /usr/lib/postgresql/*/bin/postgres" postgresql
fi
if [ "${1:-}" = --findings ]; then
  need "python3 -c 'import ensurepip'" python3-venv # for Grafana's library of types
fi
if [ "${1:-}" = --tests ]; then
  need "command -v sudo" sudo # runs jobs under the wrappers
  need "ls /usr/bin/python3" python3 # the jobs of other users
  need "command -v promtool && command -v prometheus" prometheus # tests the alert rules, and the monitor's queries
  need "command -v jq" jq # reads JSON as the documentation does
  need "ls /usr/sbin/nginx" nginx-light # stands before the console in the recommended installation
  need "ls /usr/lib/*/faketime/libfaketimeMT.so.1" libfaketime # clocks that jump
  need "command -v python3" python3 # the reports of benchmarks
  need "/usr/bin/python3 -c 'import ensurepip'" python3-venv # installs the Python client as its README says
  need "command -v valgrind" valgrind # counts instructions, which no other work on the machine disturbs
  need "command -v ip" iproute2 # a network for what the documentation says to type
  need "command -v dig" bind9-dnsutils # asks for services as the documentation does
  # Tests of transactions start these in temporary directories. The packages have services, too: see below.
  need "ls /usr/lib/postgresql/*/bin/postgres" postgresql
  need "ls /usr/sbin/mariadbd" mariadb-server-core # the program alone, without a service
  need "ls /usr/lib/rabbitmq/bin/rabbitmq-server" rabbitmq-server
  need "ls /usr/sbin/pgbouncer" pgbouncer # stands between a program and PostgreSQL, as in many companies
  need "command -v socat" socat # leads the addresses of the documentation to these databases
  # What the documentation's example in Python imports.
  need "/usr/bin/python3 -c 'import psycopg2'" python3-psycopg2
  need "/usr/bin/python3 -c 'import pymysql'" python3-pymysql
  need "/usr/bin/python3 -c 'import requests'" python3-requests
fi

# Installs packages without starting their services, now or with the machine, and without the database that
# Debian creates for a new PostgreSQL.
without_services() { # command...
  local policy=/usr/sbin/policy-rc.d clusters=/etc/postgresql-common/createcluster.d units=/lib/systemd/system
  local made="$clusters/oarlock.conf" new=() unit
  for unit in rabbitmq-server.service epmd.service epmd.socket pgbouncer.service prometheus.service nginx.service \
    haproxy.service krb5-kdc.service krb5-admin-server.service; do
    if [ ! -e "$units/$unit" ]; then new+=("$unit"); fi
  done
  if [ ! -e "$policy" ]; then made+=" $policy"; fi # a container has one that says the same
  # shellcheck disable=SC2064 # what is made here is known now
  trap "$sudo rm -f $made; $sudo rmdir -p --ignore-fail-on-non-empty $clusters" EXIT
  echo "create_main_cluster = false" | $sudo install -D -m 644 /dev/stdin "$clusters/oarlock.conf"
  if [ ! -e "$policy" ]; then
    printf '#!/bin/sh\nexit 101\n' | $sudo install -m 755 /dev/stdin "$policy"
  fi
  "$@"
  for unit in "${new[@]}"; do
    if [ -e "$units/$unit" ]; then $sudo systemctl disable --quiet "$unit" || true; fi
  done
}

if [ ${#missing[@]} -gt 0 ] && ! command -v apt-get >/dev/null; then
  echo "This machine has no apt-get. Install what Debian has in these packages, unless it is elsewhere: ${missing[*]}" >&2
  # Other systems keep files in other places, so only a missing tool of every build is a reason to stop.
  for tool in c++ make protoc; do command -v $tool >/dev/null || exit 1; done
elif [ ${#missing[@]} -gt 0 ]; then
  echo "installing: ${missing[*]}"
  if [ "$(id -u)" -eq 0 ]; then
    sudo=
  elif command -v sudo >/dev/null && sudo apt-get --version >/dev/null; then
    sudo=sudo
  else
    echo "You may not install packages. Ask root to run: apt-get install --no-install-recommends ${missing[*]}" >&2
    exit 1
  fi
  export DEBIAN_FRONTEND=noninteractive
  $sudo apt-get update -qq
  without_services $sudo apt-get install -y -qq --no-install-recommends "${missing[@]}"
fi
if ! command -v cargo >/dev/null; then
  echo "cargo is not on the PATH; install a Rust toolchain (1.95 or later) first" >&2
  exit 1
fi

# Installs a version that Debian does not have from conda-forge. Without micromamba the tests that need it are skipped.
newer() { # PACKAGE VERSION PROGRAM [OTHER_PACKAGE=VERSION...]
  local folder="${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/$1-$2"
  if [ -e "$folder/$3" ] || ! command -v micromamba >/dev/null; then return; fi
  echo "installing $1 $2 in $folder"
  rm -rf "$folder"
  micromamba create --yes --quiet --no-rc --override-channels --channel conda-forge --prefix "$folder" \
    "$1=$2" "${@:4}" >/dev/null ||
    { rm -rf "$folder"; echo "$1 $2 cannot be installed; what needs it is skipped" >&2; }
}
axe="$HOME/.cache/oarlock/axe-core" # checks the accessibility of pages
if [ "${1:-}" = --console ] && [ ! -e "$axe/node_modules/axe-core/axe.min.js" ]; then
  mkdir -p "$axe"
  npm install --silent --ignore-scripts --prefix "$axe" axe-core@4.14.1
fi
if [ "${1:-}" = --lint ]; then
  newer cargo-deny 0.19 bin/cargo-deny
  newer actionlint 1.7 bin/actionlint
  folder="${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/python-linters"
  if [ ! -x "$folder/bin/ruff" ] || [ ! -x "$folder/bin/mypy" ]; then
    python3 -m venv --clear "$folder"
    "$folder/bin/pip" install --quiet --disable-pip-version-check ruff==0.17.8 mypy==2.5.0
  fi
fi
if [ "${1:-}" = --lint ] || [ "${1:-}" = --check-packages ]; then
  newer kubernetes-helm 4.2 bin/helm
fi
if [ "${1:-}" = --fuzz ] && ! cargo fuzz --version >/dev/null 2>&1; then
  cargo install --locked --debug cargo-fuzz@0.13.2
fi
if [ "${1:-}" = --site ]; then
  newer mdbook 0.5.2 bin/mdbook
  # Debian 12 has no mdBook. Without micromamba it is compiled, which takes minutes.
  folder="${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/mdbook-0.5.2"
  [ -x "$folder/bin/mdbook" ] || env -u CARGO_TARGET_DIR cargo install --locked --debug --root "$folder" mdbook@0.5.2
fi
if [ "${1:-}" = --old-glibc ] && [ "$(uname -m)" = x86_64 ]; then
  newer gxx_linux-64 14 bin/x86_64-conda-linux-gnu-g++ sysroot_linux-64=2.28
fi
if [ "${1:-}" = --check-packages ]; then
  newer kubernetes 1.34 bin/kube-apiserver
  # The oldest glibc for the tarball of `make release`, and for that of `make packages` on Debian 12.
  for glibc in 2.28 2.34; do newer sysroot_linux-64 $glibc x86_64-conda-linux-gnu/sysroot/lib64/libc.so.6; done
  newer libstdcxx-ng 12 lib/libstdc++.so.6 # libraries that run on the latter
  newer libgcc-ng 12 lib/libgcc_s.so.1
fi
if [ "${1:-}" = --tests ]; then
  newer mysql-server 8.4 bin/mysqld
  newer rabbitmq-server 4.2 bin/rabbitmq-server
fi
if [ "${1:-}" = --etcd-move ]; then
  newer kubernetes 1.34 bin/kube-apiserver
  folder="${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/patroni-etcd3"
  if [ ! -d "$folder/packages/patroni" ]; then
    /usr/bin/python3 -m venv --clear "$folder"
    "$folder/bin/pip" install --quiet --disable-pip-version-check --target "$folder/packages" 'patroni[etcd3,psycopg3]==4.1.5'
  fi
fi
if [[ ${1:-} =~ ^--(tests|clients|lint|conformance|etcd-move)$ ]]; then
  # For the clients of etcd, ZooKeeper and Oarlock. A Go that is installed is used if it is new enough.
  (cd tests/conformance/go && GOTOOLCHAIN=local go list -m >/dev/null 2>&1) || newer go 1.26 bin/go
fi
if [[ ${1:-} =~ ^--(tests|clients|lint)$ ]] && command -v npm >/dev/null; then
  [[ $(node --version) =~ ^v([2-9][0-9]|[0-9]{3})\. ]] || newer nodejs 22 bin/node
  client/typescript/workspace.sh || echo "the tests of the TypeScript client will fail" >&2
fi
crds="${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/crds" # of the custom resources that the Helm chart creates
download_crd() { # Go module, file in it
  local module
  [ ! -e "$crds/${2##*/}" ] || return 0
  if module=$(cd / && PATH=$PATH:$crds/../go-1.26/bin go mod download -json "$1" | jq -er .Dir); then
    install -D -m 644 -t "$crds" "$module/$2"
  else
    echo "$1 cannot be downloaded; what needs it is skipped" >&2
  fi
}
if [ "${1:-}" = --check-packages ]; then
  mkdir -p "$crds"
  command -v go >/dev/null || newer go 1.26 bin/go
  download_crd github.com/cert-manager/cert-manager@v1.19.1 deploy/crds/cert-manager.io_certificates.yaml
  download_crd github.com/prometheus-operator/prometheus-operator@v0.86.1 \
    example/prometheus-operator-crd/monitoring.coreos.com_servicemonitors.yaml
fi
if [ "${1:-}" = --tests ] || [ "${1:-}" = --clients ]; then
  folder="${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/python-gevent"
  if ! "$folder/bin/python" -c 'import gunicorn.workers.ggevent, opentelemetry.sdk, pytest, xxhash' >/dev/null 2>&1; then
    python3 -m venv --clear "$folder"
    "$folder/bin/pip" install --quiet --disable-pip-version-check gevent==26.9.0 'gunicorn[gevent]==27.0.1' opentelemetry-sdk==1.45.2 \
      pytest==9.2.0 xxhash==4.1.0
  fi
fi
if [ "${1:-}" = --findings ]; then
  folder="${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/grafana-sdk"
  if ! "$folder/bin/python" -c 'import grafana_foundation_sdk' >/dev/null 2>&1; then
    python3 -m venv --clear "$folder"
    "$folder/bin/pip" install --quiet 'grafana-foundation-sdk==1769699998!10.1.0'
  fi
fi
