# shellcheck shell=bash disable=SC2034
# Where the databases are, and how the scripts in this directory reach them. Adapt this file to your sites.
# As it is, it describes the game day on one machine.

DATABASES="orders storage"
# A superuser who may replicate. Put the password into ~/.pgpass, here and on the databases' machines, and remove
# PGPASSFILE.
export PGUSER=postgres PGPASSFILE=$PWD/data/pgpass PGCONNECT_TIMEOUT=5

# Value of synchronous_standby_names while both sites work. A promoted replica has no standby, so its commits would
# wait for ever: promote-postgres clears the setting, and rewind-postgres restores it. If this is empty, they leave it.
SYNCHRONOUS_STANDBYS='*'
# Replay lag in seconds up to which a planned switch begins, and the time that a replica gets to come that close.
LAG_MAX=5 CATCH_UP_TIMEOUT=60
# Seconds that a rewound server gets to replay the WAL since the failover.
REPLAY_TIMEOUT=1800

host() { case $1 in a) echo 127.0.1.1 ;; b) echo 127.0.1.2 ;; *) echo "there is no site $1" >&2 && return 2 ;; esac; }
other_site() { if [ "$1" = a ]; then echo b; else echo a; fi; }
port() { case $1 in orders) echo 5441 ;; storage) echo 5442 ;; esac; }

# Paths on a site's machine: SITE DATABASE. Debian has /var/lib/postgresql/15/NAME, /etc/postgresql/15/NAME/postgresql.conf
# and /var/log/postgresql/postgresql-15-NAME.log.
data_dir() { echo "$PWD/data/$1/$2"; }
config_file() { echo "$PWD/data/$1/etc/$2/postgresql.conf"; }
log_file() { echo "$PWD/data/$1/$2.log"; }

# Debian keeps the programs of the server out of the search path.
PROGRAMS=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
PATH=$PATH:$PROGRAMS

# Runs a command on the machine of a site's databases, as their owner. With real machines, write for example:
#   on() { local words=("${@:2}"); ssh -o ConnectTimeout=5 "postgres@$(host "$1")" "PATH=$PATH ${words[*]@Q}"; }
on() { "${@:2}"; } # SITE COMMAND...

# Succeeds if the databases of a site that cannot be fenced are certainly off, and stay off. Silence does not prove that,
# so the operator says it with DATABASES_OFF=SITE. If you have a power switch or a cloud's API, ask that, too.
is_switched_off() { [ "${DATABASES_OFF:-}" = "$1" ]; } # SITE

# Starts a server without waiting for it. The address is set here, because pg_rewind copies the other site's settings.
start_postgres() { # SITE DATABASE
  on "$1" pg_ctl start --silent --no-wait --pgdata "$(data_dir "$1" "$2")" --log "$(log_file "$1" "$2")" \
    --options "-c config_file='$(config_file "$1" "$2")' -h $(host "$1") -p $(port "$2")"
}

stop_postgres() { # SITE DATABASE MODE SECONDS
  on "$1" pg_ctl stop --silent --pgdata "$(data_dir "$1" "$2")" --mode "$3" --timeout "$4"
}
