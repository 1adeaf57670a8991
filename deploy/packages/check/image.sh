# shellcheck shell=bash disable=SC2154 # check.sh and common.sh set the variables
# The container image, with the arguments of docs/install.md, as its own user and on a read-only file system.
# shellcheck source=deploy/packages/check/containers.sh
. "$here/check/containers.sh"

build_image
user=$(image_setting 'user | "\(.uid):\(.gid)"')
equal "the image's user" "$user" 65532:65532
# An engine fills a new volume with what the image has at that place.
cp -a bundle/rootfs/var/lib/oarlock volume
add_container oarlock 1 "$work/volume:/var/lib/oarlock:rw"
read -ra arguments < <(commands_below Container | grep -o -- '--listen-client-urls.*')

start() {
  in_container oarlock "$user" "$(image_setting 'args[]')" "${arguments[@]}" 2>>member.log &
  member=$!
  eventually curl -sSf --noproxy '*' http://10.0.0.1:2379/readyz
}

start
succeeds in_container oarlock "$user" oarlock lock deploy -- oarlock put /greeting hello
succeeds cat /proc/$member/status
says '^Uid:\s65532\s65532' '^CapEff:\s0+$'
fails in_container oarlock "$user" touch /tmp/file
says 'Read-only file system'
succeeds in_container oarlock "$user" grep -c 'BEGIN CERTIFICATE' /etc/ssl/certs/ca-certificates.crt
says '^[0-9]{3}$'
ok "the image has the public CAs, and serves as user 65532, without capabilities, on a read-only file system"

kill $member
wait $member
start
succeeds in_container oarlock "$user" oarlock get /greeting
says hello
ok "it ends with 0 on SIGTERM, and finds its data in the volume again"
