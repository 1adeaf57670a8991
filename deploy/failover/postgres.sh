# shellcheck shell=bash
# Functions that the scripts in this directory share. Unless a comment says otherwise, they take SITE DATABASE.
# A function `is_…` succeeds only with proof. Its failure means "no, or not known", so never negate it to allow a change.

. ./sites.sh

# Runs a client program without Debian's wrapper, which takes longer than a query.
client() { PATH=$PROGRAMS:$PATH "$@"; } # COMMAND...

fail() { echo "$*" >&2 && exit 1; }

# Prints the comment at the top of the script, and exits.
usage() { sed -n '2,/^set/s/^# \?//p' "${0##*/}" >&2 && exit 2; }

# Runs statements, each in its own transaction. A server that hangs gets SQL_TIMEOUT seconds.
sql() { # SITE DATABASE STATEMENT...
  local statement commands=() code=0 seconds=${SQL_TIMEOUT:-10}
  for statement in "${@:3}"; do commands+=(--command "$statement"); done
  client timeout --foreground "$seconds" psql --no-psqlrc --no-password --quiet --no-align --tuples-only \
    --set ON_ERROR_STOP=1 --host "$(host "$1")" --port "$(port "$2")" postgres "${commands[@]}" || code=$?
  if [ $code = 124 ]; then echo "$2 at site $1 has not answered within $seconds s" >&2; fi
  return $code
}

# Prints `primary`, `standby`, `silent` if nothing responds, or `unknown` if a server responds but the query fails.
# In the last case, the reason goes to standard error.
role() {
  local answer code=0
  if answer=$(sql "$1" "$2" 'SELECT pg_is_in_recovery()' 2>&1); then
    # Warnings of the server come before the result.
    case ${answer##*$'\n'} in f) echo primary && return ;; t) echo standby && return ;; esac
  fi
  client pg_isready --quiet --host "$(host "$1")" --port "$(port "$2")" || code=$?
  if [ $code = 2 ]; then echo silent; else echo "$answer" >&2 && echo unknown; fi
}

describe() { # SITE DATABASE ROLE
  case $3 in
    primary) echo "$2 at site $1 accepts writes" ;;
    standby) echo "$2 at site $1 is a standby" ;;
    silent) echo "$2 at site $1 does not respond" ;;
    unknown) echo "$2 at site $1 responds, but cannot be queried" ;;
  esac
}

is_primary() { [ "$(role "$1" "$2")" = primary ]; }
is_standby() { [ "$(role "$1" "$2")" = standby ]; }

# A WAL receiver calls itself `streaming` before its primary has accepted it, so it must also have got a message.
STREAMS="EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming' AND latest_end_lsn IS NOT NULL)"

# Succeeds if an SQL condition is true. A login takes longer than any query here, so combine conditions with AND.
holds() { [ "$(sql "$1" "$2" "SELECT $3" 2>/dev/null)" = t ]; } # SITE DATABASE CONDITION

is_streaming() { holds "$1" "$2" "$STREAMS"; }

# Exit codes 3 and 4 mean no server and no data. Any other failure, such as that of ssh, proves nothing.
has_no_postmaster() {
  local code=0
  on "$1" pg_ctl status --pgdata "$(data_dir "$1" "$2")" >/dev/null 2>&1 || code=$?
  [ $code = 3 ] || [ $code = 4 ]
}

# Prints the ids of a server's processes. A busy backend outlives its postmaster, and goes on committing.
server_processes() {
  # shellcheck disable=SC2016
  on "$1" sh -c 'cd /proc && for pid in [0-9]*; do
    if [ "$pid/cwd" -ef "$1" ] && grep -Eqsx "postgres|postmaster" "$pid/comm"; then echo "$pid"; fi
  done' sh "$(data_dir "$1" "$2")"
}

is_stopped() {
  local left
  has_no_postmaster "$1" "$2" && left=$(server_processes "$1" "$2") && [ -z "$left" ]
}

ensure_stopped() { # SITE DATABASE MODE SECONDS
  local left deadline
  has_no_postmaster "$1" "$2" || stop_postgres "$@" || has_no_postmaster "$1" "$2" || return 1
  deadline=$((SECONDS + 5))
  until is_stopped "$1" "$2"; do
    [ $SECONDS -lt $deadline ] || return 1
    mapfile -t left < <(server_processes "$1" "$2")
    on "$1" kill -KILL "${left[@]}" 2>/dev/null || true
    sleep 0.1
  done
}

# A primary that is still shutting down is not fenced yet: its replica may lack the last changes.
is_fenced() {
  on "$1" test -e "$(data_dir "$1" "$2")/standby.signal" && { is_stopped "$1" "$2" || is_standby "$1" "$2"; }
}

# Statement that changes nothing, but whose commit is in the WAL, and waits for synchronous standbys like any other.
EMPTY_WRITE='CREATE TEMPORARY TABLE failover_probe () ON COMMIT DROP'
# The administrator's own commits may be set not to wait.
SYNCHRONOUS_WRITE="SET LOCAL synchronous_commit = on; $EMPTY_WRITE"

commit_returns() { SQL_TIMEOUT=5 sql "$1" "$2" "$SYNCHRONOUS_WRITE"; }

# Succeeds if a server is the primary, and a commit returns. Prints no error for a standby.
accepts_commits() {
  local in_recovery
  # The first result arrives even if the commit hangs, so the exit code counts, too.
  in_recovery=$(SQL_TIMEOUT=5 sql "$1" "$2" 'SELECT pg_is_in_recovery()' \
    "DO 'BEGIN IF NOT pg_is_in_recovery() THEN $SYNCHRONOUS_WRITE; END IF; END'") && [ "$in_recovery" = f ]
}

set_synchronous_standbys() { # SITE DATABASE NAMES
  sql "$1" "$2" "ALTER SYSTEM SET synchronous_standby_names = \$\$$3\$\$" 'SELECT pg_reload_conf()' >/dev/null
}

# Query for synchronous_standby_names, whose result is empty if a standby is connected.
MISSING_STANDBYS="SELECT current_setting('synchronous_standby_names') WHERE NOT EXISTS (SELECT FROM pg_stat_replication)"

# Fails if a standby has a lower limit than its primary had. It then pauses its replay, and a promotion shuts it down.
has_sufficient_limits() {
  local limit needed lacking=
  # pg_controldata abbreviates two of the names.
  for limit in max_connections max_worker_processes max_wal_senders max_prepared_transactions max_locks_per_transaction; do
    needed=$(control_field "$1" "$2" "${limit/transaction/xact} setting") || return 1
    holds "$1" "$2" "current_setting('$limit')::int >= $needed" || lacking+="$limit = $needed, "
  done
  if [ -z "$lacking" ]; then return; fi
  echo "$2 at site $1 has paused its replay, because it needs ${lacking%, }. Set that, and restart it" >&2
  return 1
}

# Succeeds if a server is the primary, or would accept writes after a promotion. Otherwise, says why not.
is_promotable() {
  local answer superuser read_only in_recovery is_paused standbys
  answer=$(sql "$1" "$2" "SELECT current_setting('is_superuser'), current_setting('default_transaction_read_only'),
    pg_is_in_recovery(), CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END, ($MISSING_STANDBYS)") ||
    { echo "$2 at site $1 cannot be queried" >&2 && return 1; }
  IFS='|' read -r superuser read_only in_recovery is_paused standbys <<<"$answer"
  if [ "$superuser" != on ]; then
    echo "$PGUSER is not a superuser of $2 at site $1" >&2
  elif [ "$read_only" = on ]; then
    echo "$2 at site $1 has default_transaction_read_only, and would refuse writes" >&2
  elif [ "$in_recovery" = t ] && [ -n "$standbys" ] && [ -z "$SYNCHRONOUS_STANDBYS" ]; then
    echo "$2 at site $1 has synchronous_standby_names = '$standbys' and no standby, so its commits would hang." \
      "Clear that setting, or let the promotion clear it: set SYNCHRONOUS_STANDBYS in sites.sh" >&2
  elif [ "$is_paused" != t ] || has_sufficient_limits "$1" "$2"; then
    return 0
  fi
  return 1
}

# Keeps the promotion of a site and the unfencing of the other from running at once, also on different machines.
# The lock is in the database that is promoted first, and lasts until this script ends.
lock_promotion() { # SITE
  local granted='' database=${DATABASES%% *}
  coproc LOCK_HOLDER {
    client psql --no-psqlrc --no-password --no-align --tuples-only --host "$(host "$1")" --port "$(port "$database")" postgres
  }
  echo "SELECT pg_try_advisory_lock(hashtext('promote-postgres'));" >&"${LOCK_HOLDER[1]}"
  read -r -t 15 granted <&"${LOCK_HOLDER[0]}" || fail "$database at site $1 cannot be queried"
  [ "$granted" = t ] || fail "another promote-postgres or unfence-postgres is running. Interrupt it, or wait for its end"
}

# Succeeds if a replica replays a new commit of the other site within LAG_MAX seconds.
is_close_behind() {
  local position deadline=$((SECONDS + LAG_MAX))
  position=$(sql "$(other_site "$1")" "$2" 'SET synchronous_commit = local' "$EMPTY_WRITE" 'SELECT pg_current_wal_lsn()') ||
    return 1
  until holds "$1" "$2" "pg_last_wal_replay_lsn() >= '$position'"; do
    [ $SECONDS -lt $deadline ] || return 1
    sleep 0.2
  done
}

# Prints a field of pg_controldata, which works while the server is stopped.
control_field() { # SITE DATABASE FIELD
  on "$1" env LC_ALL=C pg_controldata "$(data_dir "$1" "$2")" | sed -n "s/^$3: *//p"
}

slot_name() { echo "site_$1"; } # SITE of the replica

# Prints the libpq settings with which a site's machine connects to a server.
connection() { echo "host=$(host "$1") port=$(port "$2") user=$PGUSER dbname=postgres connect_timeout=$PGCONNECT_TIMEOUT"; }

# Starts a server, and waits until it accepts connections.
start_and_wait() {
  local deadline=$((SECONDS + 60))
  start_postgres "$1" "$2"
  until client pg_isready --quiet --host "$(host "$1")" --port "$(port "$2")"; do
    if [ $SECONDS -ge $deadline ]; then
      on "$1" tail -n 5 "$(log_file "$1" "$2")" >&2
      fail "$2 at site $1 has not started within 60 s"
    fi
    sleep 0.1
  done
}
