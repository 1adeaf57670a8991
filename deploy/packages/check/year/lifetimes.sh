# shellcheck shell=bash disable=SC2154,SC2016 # others set the variables; quoted commands run elsewhere
# Shortens the lifetimes as lifetimes.txt says, and checks that they have passed.
lifetimes=$here/check/year/lifetimes.txt

# Prints the short lifetimes of a program, one in each line.
short_lifetimes() { # program, format for the name and the value
  awk -v program="$1" -v format="$2\n" '$1 == program && $3 != "-" { printf format, $2, $3 }' "$lifetimes"
}

require_all_times_listed() {
  local program times name
  for program in oarlockd oarlock-plan oarlock-archive-run oarlock-once; do
    times=$(on n1 "${program//-/ } --help" |
      sed -nE 's/^ +--([a-z-]+) <(TIME|MS|SECONDS|DAYS|YEARS|AMOUNT|KEEP|TTL|WAIT|LOCK_DELAY)>.*/\1/p')
    [ -n "$times" ] || fail "the help of $program shows no time"
    for name in $times; do
      grep -qE "^$program +$name " "$lifetimes" || fail "$lifetimes lacks --$name of $program"
    done
  done
}

shorten_lifetimes() {
  local flags
  require_all_times_listed

  # The log's file from the previous release has 64 MiB, and is given up only when it is full.
  succeeds operator 'for _ in $(seq 68); do openssl rand 1000000 | oarlock put /filler -; done; oarlock delete /filler'

  # The operator types the manual's commands, so the shell adds the flag.
  cat >>desk/root/home/me/.profile <<END
oarlock() {
  case "\$1 \${2:-}" in
    plan\\ * | 'certs make') command oarlock "\$@" $(short_lifetimes oarlock-plan '--%s %s') ;;
    *) command oarlock "\$@" ;;
  esac
}
END
  flags=$(short_lifetimes oarlock-archive-run '--%s %s' | xargs)
  succeeds on n9 "sed -i 's/--keep 7d/--shorten $flags/' /etc/systemd/system/oarlock-archive.service; systemctl daemon-reload"

  flags=$(short_lifetimes oarlockd '--set %s=%s' | xargs)
  succeeds operator "rm web/member-site.crt; oarlock plan prod --renew $flags --set audit-log=/var/log/oarlock/audit.log"
  apply
  update_clients
  eventually is_finished
  ok "the lifetimes are short"
}

# Oarlock leaves this to the operator.
rotate_audit_logs() {
  local number
  for number in "${numbers[@]}"; do
    succeeds on "n$number" 'printf "/var/log/oarlock/audit.log {\n su oarlock oarlock\n rotate 1\n missingok\n}\n" >rotation
      logrotate --force rotation'
  done
}

# Fails unless a count is at least three.
passed_thrice() { # what, count
  [ "${2%.*}" -ge 3 ] || fail "$1: only $2 in the second half"
  echo "  $1: ${2%.*}"
}

# Counts in the second half how often each period has passed, on the member where that was rarest.
periods_have_passed() {
  local range="[${HALF}s]" records
  passed_thrice compactions "$(query "min(changes(oarlock_compacted_revision$range))")"
  passed_thrice scrubs "$(query "min(increase(oarlock_scrubs_total$range))")"
  passed_thrice "truncations of the log" "$(query "min(changes(oarlock_first_index$range))")"
  passed_thrice "logins of the leaders" "$(sort -u logins | wc -l)"
  passed_thrice "oldest moments of the archive" "$(sort -u archive-begins | wc -l)"

  records=$(as_app --output json once --list app/ | jq -s 'flatten | length')
  [ "$records" -le 6 ] || fail "the cron job still has $records records"
  succeeds on n9 oarlock archive check /var/lib/oarlock-archive/current --deep
  ok "each period has passed at least three times, and the archive is whole"
}

note_periods() {
  local number
  for number in "${numbers[@]}"; do
    grep -hs '"billing".*"operation":"login"' "n$number"/root/var/log/oarlock/audit.log >>logins || true
  done
  on n9 oarlock --output json archive status /var/lib/oarlock-archive/current | jq -r '.ranges[0].from.time' >>archive-begins
}
