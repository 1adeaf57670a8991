# shellcheck shell=bash disable=SC2154,SC2016 # others set the variables; quoted commands run elsewhere
# A year of the installation of docs/install.md, in an hour. In the first half, the operator upgrades the previous release,
# shortens all lifetimes, and does each task of tasks.sh. In the second half, no member restarts, and the operator only
# renews certificates when an alert asks for it.
# shellcheck source=deploy/packages/check/tasks.sh
. "$here/check/tasks.sh"
# shellcheck source=deploy/packages/check/year/lifetimes.sh
. "$here/check/year/lifetimes.sh"
# shellcheck source=deploy/packages/check/year/clients.sh
. "$here/check/year/clients.sh"
# shellcheck source=deploy/packages/check/year/usage.sh
. "$here/check/year/usage.sh"
# Seconds of half a year.
HALF=1800

prometheus() { curl -sSf --noproxy '*' http://10.0.0.9:9090/api/v1/query --data-urlencode "query=$1"; }

query() { prometheus "$1" | jq -er '.data.result[0].value[1]'; }

is_firing() { query "ALERTS{alertstate=\"firing\", alertname=\"$1\"}" >/dev/null; }

is_quiet() { ! is_firing "$1"; }

# An alert has only the finding's code, and doctor the details.
is_reported() { is_firing "$1" && doctor_names "^$1 .*${2:-}"; }

# Prints the names of the alerts that have fired since the start.
alerts_so_far() { # severity
  prometheus "max_over_time(ALERTS{alertstate=\"firing\", severity=\"$1\"}[2h])" |
    jq -r '[.data.result[].metric.alertname] | unique | join(" ")'
}

update_services() {
  local targets
  succeeds operator "$(manual=$checkout/docs/tls.md commands_below "Update the clients" 2)"
  targets=$(printf '10.0.0.%s:2381,' "${numbers[@]}")
  succeeds on n9 "sed -i 's/\\[10.0.0.1:2381.*/[${targets%,}]/' /etc/prometheus/prometheus.yml; systemctl reload prometheus"
}

# Each `oarlock plan` renews certificates that are this short.
check_after_task() {
  update_clients
  clients_are_undisturbed
}

install_previous_release() {
  # shellcheck disable=SC2034 # for commands_below
  local manual=$year_files/previous/install.md heading
  dist=$year_files/previous add_desk
  add_servers "${numbers[@]}"
  kind=services add_servers 8 9
  for heading in "Three members with TLS" "Add users, and turn authentication on" "A machine for the other services"; do
    succeeds operator "$(commands_below "$heading")"
  done
  # The previous release's `oarlock` is built without the archiver.
  cp "$dist"/oarlock_*.deb n9/root/root/current.deb
  succeeds on n9 apt install -y ./current.deb
  for heading in "Keep an archive" "Scrape the members" "Put nginx before the console"; do
    succeeds on n9 "$(commands_below "$heading")"
  done
  succeeds operator oarlock put /greeting hello
  ok "$(on n1 oarlockd --version) runs, as its manual says"
}

has_new_level() { operator oarlock --output json upgrade | jq -e '.level == .program_level'; }

# The steps after the members are those of the changelog.
upgrade() {
  rm desk/root/home/me/*.deb
  cp "$dist"/*.deb desk/root/home/me/
  succeeds operator "sudo apt install ./oarlock_*.deb; $(commands_below Upgrade)"
  equal "the number of restarts" "$(grep -c 'serves again' <<<"$printed")" 3
  eventually has_new_level

  succeeds operator "$(commands_below "Change a running cluster"); sh prod/roles.sh"
  succeeds as_app elect run app-billing 10.0.0.8:80 -- true
  eventually is_finished
  clients_are_undisturbed
  ok "the cluster is upgraded to $(on n1 oarlockd --version)"
}

# The renewal was left out, and is now done in parts. After each, an alert must name the rest.
renew_after_alert() {
  succeeds operator "$(commands_below "Change a running cluster" | head -n 1)"
  apply_only 1
  eventually is_reported certificate-ends n2
  apply
  eventually is_reported client-certificate-ends '"app" at 10.0.0.8'
  update_clients
  eventually is_quiet certificate-ends
  eventually is_quiet client-certificate-ends
  ok "alerts have asked for a renewal, and have ended with it"
}

# Lets time pass, in which the operator reacts to alerts.
wait_until() { # seconds since the start, command for every 20 seconds
  local checked=$SECONDS
  while [ $SECONDS -lt "$1" ]; do
    if is_firing certificate-ends; then renew_after_alert; fi
    if [ $((SECONDS - checked)) -ge 200 ]; then
      checked=$SECONDS
      clients_are_undisturbed
      log_in_to_console
      note_periods
      rotate_audit_logs
    fi
    "$2"
    sleep 20
  done
}

install_previous_release
start_clients
upgrade
shorten_lifetimes
began=$SECONDS
do_all_tasks
wait_until $((began + HALF)) true

load_schemas
before=$(processes)
rm -f logins archive-begins
wait_until $((SECONDS + HALF)) sample_usage
equal "the members' processes" "$(processes)" "$before"
clients_are_undisturbed
ok "no client has lost its lead, one of $(wc -l <n8/root/home/app/runs) runs, or one of $(wc -l <requests) requests"
succeeds alerts_so_far broken
equal "the alerts of an outage" "$printed" ""
ok "no alert has reported an outage; these have warned: $(alerts_so_far at-risk)"
periods_have_passed
usage_is_flat
