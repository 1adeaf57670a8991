# shellcheck shell=bash disable=SC2154 # check.sh and common.sh set the variables
# The tarball: as a service below /usr/local, and under the oldest glibc that REQUIREMENTS names.

as_a_service() {
  local install='tar -xzf oarlock-*.tar.gz -C /usr/local --strip-components 1 --no-overwrite-dir'
  grep -qF "$install" "$checkout/docs/install.md" || fail "docs/install.md does not say: $install"
  add_machine one 1 server
  cp "$dist"/oarlock-*.tar.gz one/root/root/
  boot one
  succeeds on one "$install; oarlock certs make . --member n1=10.0.0.1; oarlock-setup n1 n1=10.0.0.1"
  eventually on one oarlock put /greeting hello
  succeeds on one "$install; oarlock-restart"
  equal "the member's program" "$(on one readlink "/proc/$(member_process one)/exe")" /usr/local/bin/oarlockd
  succeeds on one oarlock get /greeting
  says hello
  ok "the tarball installs and upgrades a member with TLS"
}

under_oldest_glibc() {
  local version libraries path
  version=$(awk '$1 == "glibc" { print $2 }' "$dist/REQUIREMENTS")
  case $version in
    2.28 | 2.34) ;;
    *) skip "these programs need glibc $version, and deploy/setup.sh installs only 2.28 and 2.34" && return ;;
  esac
  libraries=$servers/sysroot_linux-64-$version/x86_64-conda-linux-gnu/sysroot/lib64
  path=$libraries
  if lacks "$libraries/libc.so.6"; then return; fi
  # This machine's libstdc++ and libgcc_s need its own glibc, so they are replaced, too.
  if grep -q '^libstdc++' "$dist/REQUIREMENTS"; then
    local cxx=$servers/libstdcxx-ng-12/lib gcc=$servers/libgcc-ng-12/lib
    if lacks "$cxx/libstdc++.so.6" || lacks "$gcc/libgcc_s.so.1"; then return; fi
    path+=:$cxx:$gcc
  fi
  tar -xzf "$dist"/oarlock-*.tar.gz --strip-components 1
  succeeds objdump -p bin/oarlock bin/oarlockd
  if grep -E '^ *(RPATH|RUNPATH) ' <<<"$printed"; then fail "the programs load libraries from a folder of the build"; fi
  local loader=("$libraries/ld-linux-x86-64.so.2" --library-path "$path")
  succeeds "${loader[@]}" bin/oarlockd --version
  "${loader[@]}" bin/oarlockd --data-dir data --listen-client-urls http://127.0.0.1:2379 2>member.log &
  eventually "${loader[@]}" bin/oarlock put /greeting hello
  succeeds "${loader[@]}" bin/oarlock get /greeting
  says hello
  succeeds grep -oE '/.*\.so(\.[0-9]+)*$' "/proc/$!/maps"
  says "/sysroot_linux-64-$version/.*/libc[-.]"
  if grep -vF "$(realpath "$servers")/" <<<"$printed"; then fail "oarlockd uses libraries of this machine"; fi
  ok "the programs serve under glibc $version"
}

as_a_service
under_oldest_glibc
