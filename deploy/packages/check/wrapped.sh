# shellcheck shell=bash disable=SC2154,SC2034,SC2016 # check.sh and common.sh share the variables; `on` expands its commands
# The unit oarlock-run@, for debian.sh. The machine `one` has a member that runs.

# The service notes each signal and the time of SIGTERM, and needs a second to clean up.
install_billing() {
  install --mode=755 /dev/stdin one/root/usr/local/bin/billing <<'END'
#!/bin/bash
note() { echo "$*" >>/run/billing.notes; }
trap 'note reloaded' HUP
trap 'date +%s >/run/billing.stopped; note stopping; sleep 1 && note cleaned; exit' TERM
note "started as $(id -un)"
while :; do sleep 0.2; done
END
  on one 'touch /run/billing.{notes,stopped} && chmod 666 /run/billing.*'
}

billing_notes() { on one 'paste -sd , /run/billing.notes'; }
billing_has_noted() { [[ $(billing_notes) == "$1" ]] || { billing_notes && false; }; }
billing_result() { on one systemctl show --property Result --value oarlock-run@billing; }

wrapped_service() {
  local manual=$checkout/docs/command-line.md stopped='stopping,cleaned' started='started as billing' began
  install_billing
  succeeds on one "$(commands_below 'Run a service under systemd')"
  eventually billing_has_noted "$started"
  succeeds on one systemctl reload oarlock-run@billing
  eventually billing_has_noted "$started,reloaded"
  succeeds on one 'systemctl stop oarlock-run@billing'
  equal "the notes of the leader" "$(billing_notes)" "$started,reloaded,$stopped"
  fails on one oarlock elect leader billing
  ok "oarlock-run@ runs a leader as its user, reloads it, and stops it with one SIGTERM"

  on one 'systemd-run --quiet --unit=rival oarlock elect run billing; : >/run/billing.notes'
  eventually on one oarlock elect leader billing
  succeeds on one systemctl start oarlock-run@billing
  eventually on one "[ \$(oarlock elect ls billing -o jsonl | wc -l) = 2 ]"
  succeeds on one 'systemctl stop oarlock-run@billing && systemctl stop rival'
  equal "the result of a standby that is stopped" "$(billing_result)" success
  ok "a standby stops without a failure"

  echo 'ARGUMENTS=service register billing one --port 8080 --drain 3s -- /usr/local/bin/billing' \
    >one/root/etc/oarlock-run/billing.env
  succeeds on one systemctl start oarlock-run@billing
  eventually billing_has_noted "$started"
  succeeds on one 'systemctl kill --kill-who=main --signal=KILL oarlock-run@billing'
  eventually on one '[ "$(grep -c started /run/billing.notes)" = 2 ] && oarlock service resolve billing | grep :8080'
  equal "the number of services after a crash" "$(on one pgrep --count --exact billing)" 1
  began=$(date +%s)
  succeeds on one ': >/run/billing.notes; systemctl disable --now oarlock-run@billing'
  equal "the notes of the instance" "$(billing_notes)" "$stopped"
  [ $(($(on one cat /run/billing.stopped) - began)) -ge 3 ] || fail "the service got SIGTERM before the end of its drain"
  ok "a registered service is restarted after a crash, and drained before its SIGTERM"
}
