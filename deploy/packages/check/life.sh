# shellcheck shell=bash disable=SC2154,SC2016 # others set the variables; quoted commands run elsewhere
# The tasks of "Change a running cluster" in docs/install.md, in a random order, while a lock holder and an agent run on
# 10.0.0.8. Each task is first left half done, which doctor must name. OARLOCK_CHECK_SEED repeats an order.
# shellcheck source=deploy/packages/check/desk.sh
. "$here/check/desk.sh"
numbers=(1 2 3)
OWN_FINDINGS='certificate-ends|trust-differs|member-missing|change-unfinished|member-silent|peers-apart'

# Types the command of a row in the manual's table of tasks.
plan() { # task
  local command
  command=$(sed -n "s/^| $1[^|]* | \`\\(oarlock plan [^\`]*\\)\`.*/\\1/p" "$checkout/docs/install.md")
  [ -n "$command" ] || fail "docs/install.md has no task: $1"
  operator "$command"
}

apply() { succeeds operator "$(commands_below "Change a running cluster" | tail -n 1)"; }

apply_only() { succeeds operator "scp prod/n$1.tar root@10.0.0.$1: && ssh root@10.0.0.$1 oarlock-setup n$1.tar"; }

update_clients() { # user...
  local user commands
  commands=$(commands_below "Update the clients")
  for user; do eventually operator "${commands//user-app/user-$user}"; done
}

install_packages() { # number
  succeeds operator "scp oarlock*.deb root@10.0.0.$1: && ssh root@10.0.0.$1 'apt install -y ./oarlock*.deb'"
}

findings() { { operator oarlock --output json doctor || [ $? -eq 4 ]; } | jq -r '.findings[], .pending[] | .code + " " + .says'; }

doctor_names() { findings | grep -E "$1"; }

is_finished() {
  local found
  found=$(findings) && ! grep -E "$OWN_FINDINGS" <<<"$found" && has_voters ${#numbers[@]}
}

as_user() { on n8 "oarlock --config-file /etc/app/user-$1.toml ${*:2}"; }

processes() { for number in "${numbers[@]}"; do member_process "n$number"; done | xargs; }

serves_planned_certificate() { # number
  openssl s_client -connect "10.0.0.$1:2379" </dev/null 2>/dev/null | openssl x509 >served.crt || true
  cmp served.crt <(openssl x509 -in "desk/root/home/me/prod/member-n$1.crt")
}

start_clients() {
  succeeds operator "scp oarlock_*.deb root@10.0.0.8: && ssh root@10.0.0.8 'apt install -y ./oarlock_*.deb; mkdir /etc/app'"
  update_clients app agent
  printf '[[service]]\nname = "web"\ninstance = "web-1"\naddress = "10.0.0.8"\nport = 80\n' >n8/root/etc/app/agent.toml
  succeeds on n8 'systemd-run --unit holder oarlock --config-file /etc/app/user-app.toml \
      lock /app/holder --ttl 30s -- sleep infinity
    systemd-run --unit agent oarlock --config-file /etc/app/user-agent.toml agent --config /etc/app/agent.toml'
  eventually clients_state
  first_state=$printed
}

# Prints the sessions of the holder and the agent, and fails unless they have their lock and their service.
clients_state() {
  on n8 systemctl is-active holder && on n8 systemctl is-active agent &&
    as_user app --output json lock ls /app/ | grep -o /app/holder &&
    as_user app --output json service get web | grep -o web-1 &&
    operator oarlock --output json session ls | jq -sce 'map(.session) | sort | select(length == 2 and all)'
}

clients_are_undisturbed() { [ "$(clients_state)" = "$first_state" ] || { echo "$first_state" && clients_state && false; }; }

# Release 0.4 set no revocation list, and kept no record of the plan. Its operator has added a CA.
from_earlier_release() {
  openssl req -x509 -newkey ed25519 -nodes -subj /CN=company -keyout company.key -out company.crt 2>/dev/null
  cat company.crt >>n3/root/etc/oarlock/ca.crt
  succeeds on n3 'cd /etc/oarlock; rm planned-* revoked.crl; sed -i /crl-file/d oarlockd.toml
    echo "# by hand" >>client.toml; oarlock-restart'
  eventually doctor_names '^change-unfinished .*client-crl-file \(on n3\)'
  operator rm prod/{serials.txt,settings.toml,apply.sh}
  succeeds operator "$(commands_below "Change a running cluster")"
  equal "the number of restarts" "$(grep -c 'serves again' <<<"$printed")" 1
  eventually is_finished
  ok "a member of release 0.4 gets the revocation list, with one restart"
}

keeps_local_changes() {
  succeeds grep -F "$(sed -n 2p company.crt)" n3/root/etc/oarlock/ca.crt
  succeeds grep '^# by hand' n3/root/etc/oarlock/client.toml
  succeeds grep '^# by hand' n1/root/etc/oarlock/oarlockd.toml
}

renew() {
  local before number
  before=$(processes)
  cp -r desk/root/home/me/prod before-renewal
  succeeds plan "renew all"
  says 'new certificates: .*agent.*app'
  for certificate in before-renewal/{member,user}-*.crt; do
    [ "$certificate" = before-renewal/user-anna.crt ] || fails cmp "$certificate" "desk/root/home/me/prod/${certificate#*/}"
  done
  apply
  update_clients app agent
  for number in "${numbers[@]}"; do eventually serves_planned_certificate "$number"; done
  equal "the members' processes" "$(processes)" "$before"

  cp before-renewal/n1.tar n1/root/root/old.tar
  fails on n1 oarlock-setup old.tar
  says 'is older than'
}

revoke() {
  local number anna='oarlock --config-file prod/user-anna.toml'
  succeeds operator "$anna get /greeting"
  succeeds plan "revoke"
  apply_only 1
  eventually doctor_names '^trust-differs .*n1'
  apply
  eventually is_finished
  for number in "${numbers[@]}"; do
    fails operator "$anna --endpoints 10.0.0.$number:2379 get /greeting"
    says revoked
  done
}

change_setting() {
  local number
  # Only the start shows that ssh has this port.
  succeeds operator oarlock plan prod --set dns-listen=0.0.0.0:22
  fails operator 'scp prod/n1.tar root@10.0.0.1: && ssh root@10.0.0.1 oarlock-setup n1.tar'
  says 'has its old ones again, and is ready'
  succeeds operator oarlock plan prod --unset dns-listen --set election-timeout=soon
  fails operator sh prod/apply.sh
  says 'Nothing was installed' 'not up to date: n1 n2 n3'
  succeeds operator oarlock plan prod --unset election-timeout

  succeeds plan "change a setting"
  apply_only 1
  says 'serves again'
  eventually doctor_names '^change-unfinished .*dns-listen \(on n1\)'
  apply
  for number in "${numbers[@]}"; do succeeds on "n$number" 'grep -i ":14E9 " /proc/net/udp /proc/net/udp6'; done
}

# The machine is lost the first time. The second time, it keeps its settings and its data.
replace_member() {
  on n2 'systemctl stop oarlock; rm -r /etc/oarlock/* /var/lib/oarlock/*'
  succeeds plan "replace a member"
  eventually doctor_names '^member-missing .*n2'
  apply
  eventually is_finished

  succeeds plan "replace a member"
  apply
  says 'Its old data is in'
  eventually is_finished
  apply
  equal "the old data directories" "$(on n2 'ls -d /var/lib/oarlock/replaced-*' | wc -l)" 1
  succeeds on n2 oarlock-restart
}

grow() {
  add_servers 4 5
  install_packages 4
  install_packages 5
  succeeds plan "grow to five"
  apply_only 4
  eventually doctor_names '^member-missing .*n5'
  apply
  numbers+=(4 5)
  update_clients app agent
  succeeds grep 10.0.0.5 desk/root/home/me/{.config/oarlock.toml,prod/initial-cluster.txt} n8/root/etc/app/user-app.toml \
    n1/root/etc/oarlock/client.toml --count
  fails grep ':0$' <<<"$printed"
  eventually is_finished
  succeeds on n5 oarlock-restart
}

replace_ca() {
  local before number
  before=$(processes)
  cp -r desk/root/home/me/prod desk/root/home/me/old
  chmod -R a+rX desk/root/home/me/old
  succeeds plan "replace the CA"
  apply_only 1
  eventually doctor_names '^trust-differs'
  fails plan "replace the CA"
  says 'Apply the plan on n2, n3'
  apply
  update_clients app
  eventually doctor_names '^change-unfinished .*"agent" at 10.0.0.8'
  fails plan "replace the CA"
  says '"agent" at 10.0.0.8'
  update_clients agent

  eventually plan "replace the CA"
  says 'step 2 of 3'
  fails plan "replace the CA"
  says 'Apply the plan on n1, n2, n3'
  apply
  eventually doctor_names '^change-unfinished .*old CA'
  eventually plan "replace the CA"
  apply
  update_clients app agent
  eventually is_finished
  for number in "${numbers[@]}"; do
    fails operator "oarlock --config-file old/user-me.toml --cacert prod/ca.crt --timeout 3s -e 10.0.0.$number:2379 status"
    says 'does not trust'
  done
  equal "the members' processes" "$(processes)" "$before"
}

# The other forms of the tasks, after all of them.
move_and_shrink() {
  add_servers 7
  install_packages 7
  succeeds operator 'oarlock plan prod --replace n5=10.0.0.7 && sh prod/apply.sh'
  eventually is_finished
  succeeds operator 'oarlock plan prod --remove n5 && oarlock plan prod --remove n4 --revoke n2 && sh prod/apply.sh'
  numbers=(1 2 3)
  eventually serves_planned_certificate 2
  eventually is_finished
  eventually clients_are_undisturbed
  ok "a member moves to another machine, two leave, and one gets a new key"
}

add_desk
add_servers "${numbers[@]}" 8
succeeds operator "$(commands_below "Three members with TLS")"
succeeds operator "oarlock put /greeting hello; $(commands_below "Add users, and turn authentication on")"
on n1 'echo "# by hand" >>/etc/oarlock/oarlockd.toml'
start_clients
from_earlier_release

tasks=(renew revoke change_setting replace_member grow replace_ca)
echo "OARLOCK_CHECK_SEED=$seed"
RANDOM=$seed
while [ ${#tasks[@]} -gt 0 ]; do
  index=$((RANDOM % ${#tasks[@]})) task_began=$SECONDS
  task=${tasks[index]}
  tasks=("${tasks[@]:0:index}" "${tasks[@]:index+1}")
  "$task"
  eventually is_finished
  eventually clients_are_undisturbed
  keeps_local_changes
  ok "$task, in $((SECONDS - task_began)) s: doctor finds nothing unfinished, and the clients have kept their sessions"
done
move_and_shrink
