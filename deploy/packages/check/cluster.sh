# shellcheck shell=bash disable=SC2154,SC2016 # others set the variables; quoted commands run elsewhere
# Three machines with systemd: the five commands of docs/install.md, and upgrades of the running cluster.
members=(n1 n2 n3)
# shellcheck source=deploy/packages/check/desk.sh
. "$here/check/desk.sh"

five_commands() {
  local commands began=$SECONDS
  commands=$(commands_below "Three members with TLS")
  equal "the number of commands" "$(grep -c '^[^ ]' <<<"$commands")" 5
  succeeds operator "$commands"
  equal "the last command" "${commands##*$'\n'}" "oarlock status"
  says 'n1 .*(leader|follower)' 'n2 .*(leader|follower)' 'n3 .*(leader|follower)'
  succeeds operator oarlock put /greeting hello
  succeeds on n2 oarlock get /greeting
  says hello
  ok "the five commands start three members, in $((SECONDS - began)) s"
}

refuses_strangers() {
  local number port request=(curl -sSf --noproxy '*' --max-time 20 --cacert n1/root/etc/oarlock/ca.crt)
  openssl req -x509 -newkey ed25519 -nodes -subj /CN=me -keyout other.key -out other.crt 2>/dev/null
  for number in 1 2 3; do
    succeeds "${request[@]}" --cert n1/root/etc/oarlock/member.crt --key n1/root/etc/oarlock/member.key \
      https://10.0.0.$number:2379/version
    fails "${request[@]}" http://10.0.0.$number:2379/version
    for port in 2379 2380; do
      # With TLS 1.2 the refusal is a part of the handshake, so it cannot be confused with a wrong protocol.
      fails "${request[@]}" --tls-max 1.2 https://10.0.0.$number:$port/version
      says 'alert (certificate required|handshake failure|bad certificate)'
      fails "${request[@]}" --tls-max 1.2 --cert other.crt --key other.key https://10.0.0.$number:$port/version
      says alert
    done
  done
  fails on n1 runuser -u nobody cat /etc/oarlock/member.key
  says 'Permission denied'
  fails on n1 runuser -u nobody oarlock status
  says 'use sudo'
  ok "the cluster refuses clients without a certificate of its CA, and other users cannot read a member's key"
}

installed_files() { on n1 'stat -c "%n %U %G %a" /etc/oarlock/*; ls -A /etc/oarlock; cat /etc/oarlock/*' | sha256sum; }

second_setup() {
  local before
  cp desk/root/home/me/prod/{n2.tar,ca.crt,member-n[12].*} n1/root/root/
  cp -r desk/root/home/me/prod n1/root/root/moved
  succeeds on n1 'export OARLOCK_CONFIG=unused.toml; oarlock plan other --member n1=10.0.0.1 --user me
    rm moved/initial-cluster.txt moved/member-*; oarlock plan moved --member n1=10.0.0.7 --user me
    head -c 3000 n1.tar >cut.tar; echo "# changed" >>/etc/oarlock/oarlockd.toml'
  before=$(installed_files)
  refuses_setup n2.tar 'is the member "n1"'
  refuses_setup other/n1.tar 'another cluster'
  refuses_setup moved/n1.tar 'is not for 10.0.0.1'
  refuses_setup cut.tar 'is damaged'
  refuses_setup ca.crt 'is damaged, or has no'
  refuses_setup n1 'there is no file n1'
  refuses_setup 'n2 n2=10.0.0.2' 'is the member "n1"'
  refuses_setup 'n1 n1=10.0.0.7' 'is not for 10.0.0.7'
  refuses_setup 'n1 n1=10.0.0.1:2380' 'without a port'
  refuses_setup 'n4 n1=10.0.0.1' 'not one of the members'
  fails on n1 'cd other; oarlock-setup n1 n1=10.0.0.1'
  says 'another cluster'
  fails on n1 'cd other; cp ../ca.crt ../member-n1.crt .; oarlock-setup n1 n1=10.0.0.1'
  says 'Nothing was installed' 'member\.key'
  succeeds on n1 oarlock-setup n1 n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3
  succeeds on n1 oarlock-setup n1.tar
  equal "the files in /etc/oarlock" "$(installed_files)" "$before"
  ok "oarlock-setup refuses damaged archives and those of other members, clusters and hosts, and keeps changed settings"
}

refuses_setup() { # arguments, pattern
  fails on n1 oarlock-setup "$1"
  says "$2"
}

serves_certificate() { # file
  openssl s_client -connect 10.0.0.1:2379 </dev/null 2>/dev/null | openssl x509 >served.crt || true
  cmp served.crt <(openssl x509 -in "$1")
}

# `oarlock plan` replaces a certificate that is missing, as it does one that expires soon.
renewal() {
  local before plan
  before=$(member_process n1) plan=$(commands_below "Three members with TLS" | grep '^oarlock plan')
  succeeds operator "rm prod/member-n1.*; $plan"
  fails serves_certificate desk/root/home/me/prod/member-n1.crt
  succeeds operator 'scp prod/n1.tar root@10.0.0.1: && ssh root@10.0.0.1 oarlock-setup n1.tar'
  eventually serves_certificate desk/root/home/me/prod/member-n1.crt
  equal "the process of n1" "$(member_process n1)" "$before"
  ok "a new archive renews the certificate without a restart"
}

# Prints the times at which a member last began to stop, and was ready again. All machines have the same clock.
restart_times() {
  on "$1" 'for moment in Exit Enter; do systemctl show -p Active${moment}TimestampMonotonic --value oarlock; done' |
    xargs
}

upgrade_under_writes() {
  local member upgrades=() writer slowest
  later_packages later 1
  for member in "${members[@]}"; do cp -r later "$member/root/root/"; done
  sync --file-system .
  operator 'until [ -e upgraded ]; do began=$(date +%s%3N); oarlock add /writes 1 >/dev/null
    echo $(($(date +%s%3N) - began)); done' >writes 2>writer.log &
  writer=$!
  eventually test -s writes
  for member in "${members[@]}"; do
    on "$member" 'apt install -y ./later/*.deb' >"$member/upgrade.log" 2>&1 &
    upgrades+=($!)
  done
  wait "${upgrades[@]}"
  operator touch upgraded
  wait $writer || fail "a write failed" "$(cat writer.log)"
  for member in "${members[@]}"; do
    succeeds cat "$member/upgrade.log"
    says 'serves again'
    equal "the program of $member" "$(on "$member" readlink "/proc/$(member_process "$member")/exe")" /usr/bin/oarlockd
    restart_times "$member" >>restarts
  done
  sort -n restarts | awk '$1 < ready || $2 <= $1 { exit 1 } { ready = $2 }' || fail "restarts overlap" "$(cat restarts)"
  equal "the counter" "$(operator oarlock --output json get /writes | jq -r .value)" "$(wc -l <writes)"
  slowest=$(sort -n writes | tail -n 1)
  [ "$slowest" -le 1000 ] || fail "a write took $slowest ms"
  ok "three members upgraded at once restart in turn:" \
    "$(wc -l <writes) writes, none failed, the slowest took $slowest ms"
}

# Installs the later packages on n1 again, which must not restart it.
upgrade_restarts_nothing() {
  local before
  before=$(member_process n1)
  succeeds on n1 'apt install -y --reinstall ./later/*.deb'
  says 'was not restarted' '^  oarlock-restart' 'systemctl restart --no-block oarlock'
  equal "the process of n1" "$(member_process n1)" "$before"
}

upgrade_without_majority() {
  on n3 systemctl stop oarlock
  upgrade_restarts_nothing
  says 'only 2 of 3 voters'
  ok "an upgrade that would cost the majority restarts nothing"
  on n2 systemctl stop oarlock
  upgrade_restarts_nothing
  says 'no majority'
  ok "an upgrade without a majority restarts nothing, and says what to type"

  power_off n1
  boot n1
  equal "the state of n1" "$(on n1 systemctl show -p ActiveState --value oarlock)" activating
  ok "a machine finishes booting while its cluster has no majority"
  on n2 systemctl start --no-block oarlock
  on n3 systemctl start --no-block oarlock
  eventually has_voters 3
}

restart_with_authentication() {
  operator 'echo secret >password; for user in root me n1; do oarlock auth add $user --new-password-file password; done
    oarlock auth grant-role root root; oarlock auth grant-role me root; oarlock auth enable' >/dev/null
  fails on n1 oarlock-restart
  says 'oarlock auth grant ROLE readwrite oarlock/restart --kind lock'
  succeeds operator 'oarlock auth add-role restart; oarlock auth grant restart readwrite oarlock/restart --kind lock
    oarlock auth grant-role n1 restart'
  succeeds on n1 oarlock-restart
  says 'serves again'
  succeeds operator oarlock get /greeting
  says hello
  ok "with authentication on, oarlock-restart names the permission that it needs, and works with it"
}

add_desk
add_servers 1 2 3
five_commands
refuses_strangers
upgrade_under_writes
upgrade_without_majority
restart_with_authentication
second_setup
renewal
