#!/usr/bin/env bash
# Installs the servers with which Oarlock is compared: tests/conformance/peers.sh etcd|zookeeper...
#
# Builds etcd from its Go module, and downloads ZooKeeper by Maven, each once, into ~/.cache/oarlock. Prints their paths in
# one line that a shell can evaluate: ETCD=... ZOOKEEPER_JARS=...
# Needs Go for etcd, and Maven and a Java runtime for the servers with jars.
#
# Also installs the programs that zookeeper/programs moves from ZooKeeper to Oarlock: solr, kafka, hbase, clickhouse and
# patroni. For each it prints a folder: SOLR=... Solr needs micromamba, and ClickHouse needs Debian 12.
#
# etcd-3.4 to etcd-3.7 install that version with its tools, and print their folder: ETCD_3_4=...
# Version 3.4 is the package of Debian 12.
set -euo pipefail
cd "$(dirname "$0")/../.."
etcd=${ETCD:-$HOME/.cache/oarlock/conformance/3.6/etcd}
jars=${ZOOKEEPER_JARS:-$HOME/.cache/oarlock/bench/curator/lib}
cache=${OARLOCK_CONFORMANCE_CACHE:-$HOME/.cache/oarlock/conformance}
programs=$cache/programs
PATH=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/go-1.26/bin:$PATH

need() {
  command -v "$1" >/dev/null && return
  echo "peers.sh: $1 is missing: install it, e.g. apt-get install $2" >&2
  exit 1
}

install_solr() { # folder, version
  command -v micromamba >/dev/null || { echo "peers.sh: micromamba is missing: it installs Solr" >&2; exit 1; }
  micromamba create --yes --quiet --no-rc --override-channels --channel conda-forge --no-deps --prefix "$1" "apache-solr=$2"
}

install_jars() { # folder, version, program
  need mvn maven
  mvn -q -B -f "tests/conformance/zookeeper/programs/$3.pom.xml" "-Dprogram.version=$2" dependency:copy-dependencies \
    "-DoutputDirectory=$1"
}

# The server's package is only unpacked, because installing it would add a service. Its library is in clickhouse-common.
install_clickhouse() { # folder, version
  ls /usr/lib/*/libclickhouse.so."$2" >/dev/null 2>&1 ||
    { echo "peers.sh: ClickHouse $2 is missing: apt-get install clickhouse-common" >&2; exit 1; }
  mkdir "$1"
  (cd "$1" && apt-get download -qq clickhouse-server && dpkg --extract clickhouse-server_*.deb .)
}

# The system's Python is used because root runs Patroni as the user nobody, who may not reach another one.
install_patroni() { # folder, version
  /usr/bin/python3 -m venv "$1"
  "$1/bin/pip" install -q --target "$1/packages" "patroni[zookeeper,psycopg3]==$2" kazoo==2.11.0
}

# The packages are only unpacked, because installing them would add a service.
install_debian_etcd() { # folder, version
  mkdir "$1"
  (cd "$1" && apt-get download -qq "etcd-server=$2*" "etcd-client=$2*") ||
    { echo "peers.sh: etcd $2 needs the packages of Debian 12, and apt-get update" >&2; exit 1; }
  for package in "$1"/*.deb; do dpkg --extract "$package" "$1"; done
  ln -s usr/bin/etcd usr/bin/etcdctl "$1"
}

# Builds each program once, and prints their folder. The lock makes a second caller wait for the first one's build.
build_etcd() { # version, Go package...
  local version=$1 package name
  shift
  mkdir -p "$cache/$version"
  for package in "$@"; do
    name=$(basename "${package%/v3}")
    [ ! -x "$cache/$version/$name" ] || continue
    need go golang-go
    GOTOOLCHAIN=local flock "$cache/$version" \
      go build -C "tests/conformance/etcd/$version" -buildvcs=false -o "$cache/$version/$name" "$package" >&2
  done
  printf 'ETCD_%s=%q ' "${version/./_}" "$cache/$version"
}

# Installs a program once, and prints its folder. An interrupted installation begins again.
program() { # name, version, function that installs it
  local folder=$programs/$1-$2
  if [ ! -e "$folder/installed" ]; then
    rm -rf "$folder"
    mkdir -p "$programs"
    "$3" "$folder" "$2" "$1" >&2
    touch "$folder/installed"
  fi
  printf '%s=%q ' "${1^^}" "$folder"
}

for server in "${@:?etcd, etcd-3.4 to etcd-3.7, zookeeper, solr, kafka, hbase, clickhouse or patroni}"; do
  case $server in
    etcd)
      if [ ! -x "$etcd" ]; then
        need go golang-go
        mkdir -p "$(dirname "$etcd")"
        (cd tests/conformance/etcd/3.6 && GOTOOLCHAIN=local go build -buildvcs=false -o "$etcd" ./etcd) >&2
      fi
      printf 'ETCD=%q ' "$etcd" ;;
    etcd-3.4) program etcd_3_4 3.4.23 install_debian_etcd ;;
    etcd-3.5) build_etcd 3.5 ./etcd ./etcdctl ;;
    etcd-3.6 | etcd-3.7) build_etcd "${server#etcd-}" ./etcd ./etcdctl go.etcd.io/etcd/etcdutl/v3 ;;
    zookeeper)
      need java openjdk-17-jre-headless
      # An interrupted download leaves a directory with only some of the jars.
      if ! ls "$jars"/zookeeper-3.*.jar "$jars"/zookeeper-jute-3.*.jar "$jars"/snappy-java-*.jar >/dev/null 2>&1; then
        need mvn maven
        (cd bench/curator && mvn -q -B dependency:copy-dependencies "-DoutputDirectory=$jars") >&2
      fi
      printf 'ZOOKEEPER_JARS=%q ' "$jars" ;;
    solr) program solr 9.10.1 install_solr ;;
    kafka) program kafka 3.9.1 install_jars ;;
    hbase) program hbase 2.6.4-hadoop3 install_jars ;;
    clickhouse) program clickhouse 18.16 install_clickhouse ;;
    patroni)
      ls /usr/lib/postgresql/*/bin/postgres >/dev/null 2>&1 ||
        { echo "peers.sh: PostgreSQL is missing: apt-get install postgresql" >&2; exit 1; }
      program patroni 4.1.5 install_patroni ;;
    *)
      echo "peers.sh: $server is none of etcd, etcd-3.4 to etcd-3.7, zookeeper, solr, kafka, hbase, clickhouse, patroni" >&2
      exit 2 ;;
  esac
done
