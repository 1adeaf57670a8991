# shellcheck shell=bash disable=SC2154 # check.sh and common.sh set the variables
# The operator's machine, and machines that it reaches with ssh, for the parts with a cluster.

# Runs a command as the operator, a user with sudo.
operator() { on desk "runuser --login me --shell /bin/bash --command $(printf %q "set -e; $*")"; }

add_desk() {
  add_machine desk 10 server
  boot desk
  on desk "useradd --create-home me; echo 'me ALL=NOPASSWD: ALL' >/etc/sudoers.d/me"
  cp "$dist"/*.deb desk/root/home/me/
  operator "mkdir .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519"
}

# Boots the machines nNUMBER, at 10.0.0.NUMBER. The variable `kind` names another file system than `server`.
add_servers() { # number...
  local number
  for number; do
    add_machine "n$number" "$number" "${kind:-server}"
    install -D -m 600 desk/root/home/me/.ssh/id_ed25519.pub "n$number/root/root/.ssh/authorized_keys"
    echo "10.0.0.$number $(cat "n$number/root/etc/ssh/ssh_host_ed25519_key.pub")" >>desk/root/home/me/.ssh/known_hosts
    boot "n$number"
  done
}

has_voters() { # count
  [ "$(operator oarlock --output json status | jq -c 'map(.role) | sort')" = \
    "$(jq -nc --argjson count "$1" '[range(1; $count) | "follower"] + ["leader"]')" ]
}
