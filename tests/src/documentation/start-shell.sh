#!/usr/bin/env bash
# Starts a shell for one page in private namespaces: start-shell.sh SCRATCH CHECKOUT PROGRAMS
#
# Prints `ready` and then executes the shell that runs the page's commands, or prints what this machine `lacks`.
# All processes that are started here end with this shell.
set -euo pipefail
scratch=$1 checkout=$2 programs=$3
exec 3>&1 # all processes inherit this descriptor, so its reader notices when the last one has exited

# The addresses of all machines in the documentation belong to this namespace. No other network can be reached.
ip link set lo up
for host in {1..9}; do ip address add "10.0.0.$host/32" dev lo; done

# Files that pages write outside of their home directory are in memory, and vanish at the end.
layers=$scratch/layers
mkdir "$layers"
mount -t tmpfs -o mode=755 layers "$layers" 2>&1 || { echo "lacks a file system in memory"; exit; }
for place in /etc /var/lib /var/cache /usr/local "$checkout"; do
  layer=$layers/${place//\//-}
  mkdir "$layer" "$layer-work"
  mount -t overlay overlay -o "lowerdir=$place,upperdir=$layer,workdir=$layer-work" "$place" ||
    { echo "lacks overlays of directories for $place"; exit; }
done
# The settings of an Oarlock that is installed on this machine are hidden. The home directory is a new one anyway.
if [ -d /etc/oarlock ]; then mount -t tmpfs -o mode=755 settings /etc/oarlock; fi
# In a container, /etc/hosts is a mount, which the copy of /etc does not contain.
grep -q localhost /etc/hosts || echo "127.0.0.1 localhost" >/etc/hosts

mkdir -p "$HOME/.cache/oarlock/target" "$scratch/tools"
for profile in debug release; do ln -s "$programs" "$HOME/.cache/oarlock/target/$profile"; done
mkdir "$HOME/.cache/oarlock/target/bin"
ln -s "$programs/oarlock" "$programs/oarlockd" "$HOME/.cache/oarlock/target/bin"
echo no-progress-meter >"$HOME/.curlrc" # as when the output is a terminal
# All programs were built before the test, perhaps with other options than those on a page.
export ROCKSDB_LIB_DIR=$scratch
cat >"$scratch/tools/cargo" <<CARGO
#!/usr/bin/env bash
case \$1 in
  build) echo "everything is built"; exit ;;
  run)
    while [ \$# -gt 0 ]; do
      case \$1 in
        --example) program=examples/\$2; shift ;;
        --bin) program=\$2; shift ;;
        --) shift; break ;;
      esac
      shift
    done
    exec "$programs/\${program:?name an example}" "\$@" ;;
esac
echo "nothing is compiled in this test: cargo \$*" >&2
exit 101
CARGO
chmod +x "$scratch/tools/cargo"
# Only the system's Python finds the database drivers, which are Debian packages.
if [ -x /usr/bin/python3 ]; then ln -s /usr/bin/python3 "$scratch/tools/python3"; fi
# This shell is root only in its own namespace. PostgreSQL refuses to run as root, so it gets another number.
for program in /usr/lib/postgresql/*/bin/{initdb,pg_ctl,pg_rewind,pg_basebackup}; do
  [ -x "$program" ] || continue
  printf '#!/bin/sh\nexec unshare --map-user=1000 --map-group=1000 %s "$@"\n' "$program" >"$scratch/tools/${program##*/}"
  chmod +x "$scratch/tools/${program##*/}"
done
export PATH=$scratch/tools:$PATH

cd "$checkout"
echo ready
set +eu
exec bash --noprofile --norc
