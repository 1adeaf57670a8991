# shellcheck shell=bash disable=SC2154,SC2016 # others set the variables; quoted commands run elsewhere
# Samples memory, open files and disk space, and checks that they do not grow.

# Prints a line for each resource of a unit's main process.
process_usage() { # machine, unit
  local process
  process=$(on "$1" "systemctl show --value --property MainPID $2")
  [ "$process" != 0 ] || fail "$2 does not run on $1" "$(on "$1" "journalctl --no-pager --lines 30 --unit $2")"
  on "$1" "awk '/^RssAnon/ { print \"$1:$2\", \"memory-KiB\", \$2 }' /proc/$process/status
    echo $1:$2 files \$(ls /proc/$process/fd | wc -l)"
}

# Files may vanish while `du` runs.
disk_usage() { echo "$1:$2 disk-KiB $({ du -sk "$1/root$2" 2>/dev/null || true; } | cut -f 1)"; } # machine, directory

# A member decodes its schemas at its first call in JSON, and keeps those 7 MiB. Otherwise that step would come whenever
# the client for Python moves to the member, and look like a leak.
load_schemas() {
  local number prod=desk/root/home/me/prod
  for number in "${numbers[@]}"; do
    eventually curl -sSf --noproxy '*' --max-time 20 --cacert $prod/ca.crt --cert $prod/user-me.crt --key $prod/user-me.key \
      --data '{}' "https://10.0.0.$number:2379/v1/api/Identity/Identify"
  done
}

sample_usage() {
  local number unit
  for number in "${numbers[@]}"; do
    process_usage "n$number" oarlock
    disk_usage "n$number" /var/lib/oarlock
    disk_usage "n$number" /var/log/oarlock
  done
  for unit in "${CLIENT_UNITS[@]}"; do process_usage n8 "$unit"; done
  process_usage n9 oarlock-archive
  disk_usage n9 /var/lib/private/oarlock-archive
} >>usage

# Compares the lowest samples of the first and the last third. Most values rise and fall, and a leak raises their floor.
usage_is_flat() {
  awk '
    function lowest(name, from, to,    low) {
      for (low = value[name, from]; from <= to; from++) if (value[name, from] < low) low = value[name, from]
      return low
    }
    { name = $1 " " $2; if (!(name in count)) names[++rows] = name; value[name, ++count[name]] = $3 }
    END {
      for (row = 1; row <= rows; row++) {
        name = names[row]
        third = int(count[name] / 3)
        first = lowest(name, 1, third)
        last = lowest(name, count[name] - third + 1, count[name])
        grows = last > 1.1 * first + (name ~ /files/ ? 5 : 1024)
        printf "  %-50s %8d %8d%s\n", name, first, last, grows ? "  GROWS" : ""
        failed += grows
      }
      exit failed > 0
    }' usage || fail "a resource grows by more than a tenth"
  ok "memory, open files and disk space are flat"
}
