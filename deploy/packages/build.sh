#!/usr/bin/env bash
# Packs the programs oarlock and oarlockd of the folder BIN into the folder OUT: deploy/packages/build.sh BIN OUT
#
# Writes two Debian packages, a tarball, a Dockerfile, a Helm chart, Kubernetes manifests, REQUIREMENTS and SHA256SUMS.
# With npm and Maven, it adds the clients for TypeScript and Java, and compiles nothing else.
# DEBFULLNAME and DEBEMAIL name the maintainer of the packages.
set -euo pipefail
[ $# -eq 2 ] || { echo "usage: $0 BIN OUT" >&2; exit 2; }
for program in oarlock oarlockd; do
  [ -x "$1/$program" ] || { echo "there is no program $1/$program; \`make packages\` builds it" >&2; exit 1; }
done
for program in oarlock oarlockd; do
  # Only unoptimized programs contain the first text, and only those with jemalloc the second.
  if grep -qF 'this build is not optimized' "$1/$program" || ! grep -qF '<jemalloc>' "$1/$program"; then
    echo "$1/$program is a build for development, unoptimized or without jemalloc; \`make packages\` builds the right one" >&2
    exit 1
  fi
  if ldd "$1/$program" | grep -q rocksdb; then
    echo "$1/$program needs a RocksDB outside of itself; \`make packages\` builds one that contains it" >&2
    exit 1
  fi
done
for tool in dh dpkg-buildpackage help2man objdump python3 strip; do
  command -v $tool >/dev/null || { echo "$tool is missing; deploy/setup.sh --packages installs it" >&2; exit 1; }
done
umask 022
mkdir -p "$2"
bin=$(realpath "$1") out=$(realpath "$2")
cd "$(dirname "$0")/../.."
source=deploy/packages

version=$("$bin/oarlockd" --version | cut -d ' ' -f 2)
if [ "$("$bin/oarlock" --version)" != "oarlock $version" ]; then
  echo "$bin has oarlockd $version, but $("$bin/oarlock" --version); build both again" >&2
  exit 1
fi
tarball=oarlock-$version-linux-$(uname -m)
maintainer="${DEBFULLNAME:-Oarlock} <${DEBEMAIL:-root@localhost}>"
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(stat -c %Y "$bin/oarlockd")}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
usr=$work/debian-source/usr new=$work/new
mkdir "$new"

fill() { # template
  local text
  text=$(<"$1")
  text=${text//@VERSION@/"$version"}
  text=${text//@TARBALL@/"$tarball"}
  printf '%s\n' "${text//@MAINTAINER@/"$maintainer"}"
}

# Prints the highest version of a library's symbols that the programs use.
needed_version() { # prefix of the version
  objdump -p "$usr"/bin/* | grep -oE "\b$1_[0-9.]+" | cut -d _ -f 2 | sort -V | tail -n 1
}

requirements() {
  local files
  files=$(objdump -p "$usr"/bin/* | awk '$1 == "NEEDED" { print $2 }' | sort -u | xargs)
  echo "Oarlock $version needs Linux on $(uname -m), with:"
  echo "glibc $(needed_version GLIBC) or later"
  if [[ $files == *libstdc++* ]]; then
    echo "libstdc++ with GLIBCXX_$(needed_version GLIBCXX) and CXXABI_$(needed_version CXXABI)"
  fi
  echo "the files $files"
}

man_page() { # program, section, summary
  local name=${1##*/}
  help2man --no-info --section "$2" --name "$3" --source "Oarlock $version" --version-string "$version" "$usr/$1" |
    install -D -m 644 /dev/stdin "$usr/share/man/man$2/$name.$2"
}

completions() { # shell, file
  "$usr/bin/oarlock" completions "$1" | install -D -m 644 /dev/stdin "$usr/share/$2"
}

# The tarball and the Debian packages have the same files.
collect_files() {
  install -D --strip -t "$usr/bin" "$bin/oarlock" "$bin/oarlockd"
  install -D -t "$usr/sbin" $source/service/oarlock-{setup,restart}
  install -D -m 644 -t "$usr/lib/oarlock" $source/service/common.sh
  install -D -m 644 -t "$usr/lib/systemd/system" $source/service/oarlock{,-agent,-render@,-run@}.service
  install -D -m 644 -t "$usr/share/oarlock" $source/service/oarlockd.toml
  $source/man_pages.py "$usr/bin/oarlock" "$usr/share/man/man1"
  man_page bin/oarlockd 1 "member of an Oarlock cluster"
  man_page sbin/oarlock-setup 8 "set up and start a member of an Oarlock cluster"
  man_page sbin/oarlock-restart 8 "restart a member of an Oarlock cluster in its turn"
  completions bash bash-completion/completions/oarlock
  completions zsh zsh/site-functions/_oarlock
  completions fish fish/vendor_completions.d/oarlock.fish
  $source/manual.py "$usr/share/doc/oarlock"
  requirements >"$new/REQUIREMENTS"
  deploy/licenses.py >"$new/THIRD-PARTY-LICENSES"
  install -D -m 644 -t "$usr/share/doc/oarlock" LICENSE "$new"/{REQUIREMENTS,THIRD-PARTY-LICENSES}
}

pack_debian() {
  local debian=$work/debian-source/debian
  cp -r $source/debian "$debian"
  fill $source/debian/control >"$debian/control"
  # debhelper knows where its release of Debian wants units: in /lib, or from Debian 13 on in /usr/lib.
  cp $source/service/oarlock.service "$debian/oarlock-server.oarlock.service"
  printf 'oarlock (%s) stable; urgency=medium\n\n  * Release %s.\n\n -- %s  %s\n' \
    "$version" "$version" "$maintainer" "$(date -uR -d "@$SOURCE_DATE_EPOCH")" >"$debian/changelog"
  # The flags of a calling make are not meant for debian/rules.
  (cd "$debian/.." && env -u MAKEFLAGS dpkg-buildpackage --build=binary --no-sign --no-check-builddeps) \
    >"$work/log" 2>&1 || { cat "$work/log" >&2; exit 1; }
  mv "$work"/*.deb "$new/"
}

# For /usr/local.
pack_tarball() {
  mv "$usr" "$work/$tarball"
  sed -i -E 's#^(ExecStart|ExecReload)=/usr/#\1=/usr/local/#' "$work/$tarball/lib/systemd/system/"*.service
  tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" \
    -czf "$new/$tarball.tar.gz" "$tarball"
}

pack_npm() {
  client/typescript/workspace.sh "$work/typescript" --noCheck
  (cd "$work/typescript" && npm pack --ignore-scripts --loglevel=error --pack-destination "$new" >/dev/null)
}

pack_maven() {
  client/java/workspace.sh "$work/java" --quiet -Dmaven.test.skip -Dmaven.install.skip \
    -DaltDeploymentRepository="packages::file://$(realpath "$new")/maven" deploy
  # These lists of versions contain the time of the build, and a dependency with a fixed version does not need them.
  find "$new/maven" -name 'maven-metadata.xml*' -delete
}

has_version() { # program, lowest major version
  [[ $("$1" --version 2>/dev/null) =~ [0-9]+ ]] && [ "${BASH_REMATCH[0]}" -ge "$2" ]
}

pack_clients() {
  # deploy/setup.sh installs Node there if that of the machine is too old.
  local PATH=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/nodejs-22/bin:$PATH
  if command -v npm >/dev/null && has_version node 20; then
    pack_npm
  else
    echo "npm or Node 20 is missing, so the TypeScript client is left out"
  fi
  if command -v mvn >/dev/null && has_version javac 17; then
    pack_maven
  else
    echo "Maven or JDK 17 is missing, so the Java client is left out"
  fi
}

echo "packing Oarlock $version, which takes about a minute"
collect_files
pack_debian
pack_tarball
pack_clients
fill $source/Dockerfile >"$new/Dockerfile"
# Only the public CAs: the bundle in /etc may also have private ones of this machine.
awk 1 /usr/share/ca-certificates/mozilla/*.crt >"$new/ca-certificates.crt"
$source/pack-kubernetes.sh "$version" "$new"
(cd "$new" && find . -type f -printf '%P\n' | sort | xargs sha256sum >"$work/sums" && mv "$work/sums" SHA256SUMS)

# Patterns such as oarlock*.deb must find one version only.
rm -f "$out"/oarlock{,-server}_*.deb "$out"/oarlock-*-linux-*.tar.gz "$out"/oarlock-client-*.tgz
# Helm would install a template that an earlier version left.
rm -rf "$out/helm/templates" "$out/maven"
cp -r "$new/." "$out/"
cat "$out/REQUIREMENTS"
echo "The packages are in $out; docs/install.md says how to install them:"
(cd "$out" && du -h --apparent-size -- *.deb *.tar.gz)
