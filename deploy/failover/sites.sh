# Where the databases are, and how the scripts in this directory reach them. Adapt this file to your sites.
# As it is, it describes the game day on one machine.

DATABASES="orders storage"
# A superuser who may replicate. Put the password into ~/.pgpass, here and on the databases' machines.
export PGUSER=postgres PGCONNECT_TIMEOUT=5

host() { case $1 in a) echo 127.0.1.1 ;; b) echo 127.0.1.2 ;; *) echo "there is no site $1" >&2 && return 2 ;; esac; }
other_site() { if [ "$1" = a ]; then echo b; else echo a; fi; }
port() { case $1 in orders) echo 5441 ;; storage) echo 5442 ;; esac; }
data_dir() { echo "$PWD/data/$1/$2"; } # SITE DATABASE

# Runs a command on the machine of a site's databases, as their owner. With real machines, write for example:
#   on() { local words=("${@:2}"); ssh -o ConnectTimeout=5 "postgres@$(host "$1")" "${words[*]@Q}"; }
on() { # SITE COMMAND...
  # Debian keeps the programs of the server out of the search path.
  PATH=$PATH:$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1) "${@:2}"
}

# pg_rewind copies the other site's postgresql.conf, so the address is set here.
start_postgres() { # SITE DATABASE
  on "$1" pg_ctl start --silent --pgdata "$(data_dir "$1" "$2")" --log "$(data_dir "$1" "$2").log" \
    --options "-h $(host "$1") -p $(port "$2")"
}

stop_postgres() { # SITE DATABASE [MODE]
  is_stopped "$1" "$2" || on "$1" pg_ctl stop --silent --pgdata "$(data_dir "$1" "$2")" --mode "${3:-fast}" ||
    is_stopped "$1" "$2"
}

# Exit codes 3 and 4 mean no server and no data. Any other failure, such as that of ssh, proves nothing.
is_stopped() { # SITE DATABASE
  local code=0
  on "$1" pg_ctl status --pgdata "$(data_dir "$1" "$2")" >/dev/null 2>&1 || code=$?
  [ $code = 3 ] || [ $code = 4 ]
}

sql() { # SITE DATABASE STATEMENT
  psql --no-psqlrc --quiet --no-align --tuples-only --host "$(host "$1")" --port "$(port "$2")" postgres --command "$3"
}

is_primary() { [ "$(sql "$1" "$2" 'SELECT pg_is_in_recovery()' 2>/dev/null)" = f ]; }
is_replica() { [ "$(sql "$1" "$2" 'SELECT status FROM pg_stat_wal_receiver' 2>/dev/null)" = streaming ]; }

# A primary that is still shutting down is not fenced yet: its replica may lack the last changes.
is_fenced() {
  on "$1" test -e "$(data_dir "$1" "$2")/standby.signal" &&
    { is_stopped "$1" "$2" || [ "$(sql "$1" "$2" 'SELECT pg_is_in_recovery()' 2>/dev/null)" = t ]; }
}
