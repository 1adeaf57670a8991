# shellcheck shell=bash disable=SC2154,SC2016 # others set the variables; quoted commands run elsewhere
# The tasks of "Change a running cluster" in docs/install.md, for life.sh and year.sh. Each task is first left half done,
# which must be reported. OARLOCK_CHECK_SEED repeats an order. The part defines these functions:
#
#   is_reported CODE [PATTERN]   succeeds if the operator has learnt of a finding
#   update_user NAME             gives the user `app` or `agent` its current files
#   update_services              does the same for all other clients
#   check_after_task             fails if a task has disturbed the clients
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

copy_user_files() { # user, directory on 10.0.0.8
  local commands
  commands=$(manual=$checkout/docs/tls.md commands_below "Update the clients")
  commands=${commands//user-app/user-$1}
  eventually operator "${commands//\/etc\/app/$2}"
}

update_clients() {
  update_user app
  update_user agent
  update_services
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

processes() { for number in "${numbers[@]}"; do member_process "n$number"; done | xargs; }

serves_planned_certificate() { # number
  openssl s_client -connect "10.0.0.$1:2379" </dev/null 2>/dev/null | openssl x509 >served.crt || true
  cmp served.crt <(openssl x509 -in "desk/root/home/me/prod/member-n$1.crt")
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
  update_clients
  for number in "${numbers[@]}"; do eventually serves_planned_certificate "$number"; done
  equal "the members' processes" "$(processes)" "$before"

  cp before-renewal/n1.tar n1/root/root/old.tar
  fails on n1 oarlock-setup old.tar
  says 'is older than'
}

revoke() {
  local number anna='oarlock --config-file prod/user-anna.toml'
  succeeds operator "$anna get /greeting"
  succeeds operator cp -a prod before-revocation
  succeeds plan "revoke"
  apply_only 1
  eventually is_reported trust-differs n1
  apply
  eventually is_finished
  for number in "${numbers[@]}"; do
    fails operator "$anna --endpoints 10.0.0.$number:2379 get /greeting"
    says revoked
  done

  succeeds operator env HOME=/tmp oarlock plan before-revocation
  fails operator 'scp before-revocation/n1.tar root@10.0.0.1: && ssh root@10.0.0.1 oarlock-setup n1.tar'
  says 'would let revoked certificates in again'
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
  eventually is_reported change-unfinished 'dns-listen \(on n1\)'
  apply
  for number in "${numbers[@]}"; do succeeds on "n$number" 'grep -i ":14E9 " /proc/net/udp /proc/net/udp6'; done
}

# The machine is lost the first time. The second time, it keeps its settings and its data.
replace_member() {
  on n2 'systemctl stop oarlock; rm -r /etc/oarlock/* /var/lib/oarlock/*'
  eventually is_reported member-silent n2
  succeeds plan "replace a member"
  eventually is_reported member-missing n2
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
  eventually is_reported member-missing n5
  apply
  numbers+=(4 5)
  update_clients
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
  eventually is_reported trust-differs
  fails plan "replace the CA"
  says 'Apply the plan on n2, n3'
  apply
  update_user app
  update_services
  eventually is_reported change-unfinished '"agent" at 10.0.0.8'
  fails plan "replace the CA"
  says '"agent" at 10.0.0.8'
  update_user agent

  eventually plan "replace the CA"
  says 'step 2 of 3' 'within the last day'
  fails plan "replace the CA"
  says 'Apply the plan on n1, n2, n3'
  apply
  eventually is_reported change-unfinished 'old CA'
  eventually plan "replace the CA"
  apply
  update_clients
  eventually is_finished
  for number in "${numbers[@]}"; do
    fails operator "oarlock --config-file old/user-me.toml --cacert prod/ca.crt --timeout 3s -e 10.0.0.$number:2379 status"
    says 'does not trust'
  done
  equal "the members' processes" "$(processes)" "$before"
}

do_all_tasks() {
  local tasks=(renew revoke change_setting replace_member grow replace_ca) index task began
  echo "OARLOCK_CHECK_SEED=$seed"
  RANDOM=$seed
  while [ ${#tasks[@]} -gt 0 ]; do
    index=$((RANDOM % ${#tasks[@]}))
    task=${tasks[index]}
    tasks=("${tasks[@]:0:index}" "${tasks[@]:index+1}")

    began=$SECONDS
    "$task"
    eventually is_finished
    check_after_task
    ok "$task, in $((SECONDS - began)) s: nothing is unfinished, and no client was disturbed"
  done
}
