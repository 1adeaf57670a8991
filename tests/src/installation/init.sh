#!/usr/bin/env bash
# First process of a machine. Mounts its folders, and starts the services that tools/systemctl asks for:
# init.sh MACHINE USR PRIVATE_FOLDER...
set -euo pipefail
machine=$1 usr=$2

for folder in "${@:3}"; do
  mkdir -p "$machine$folder"
  mount --bind "$machine$folder" "$folder"
done

# Runs the ExecStart of a unit, with its LoadCredential.
run() { # unit
  local folder text credential command credentials=/run/credentials/$1
  for folder in /lib "$usr/lib" /etc; do
    if [ -e "$folder/systemd/system/$1.service" ]; then text=$(<"$folder/systemd/system/$1.service"); fi
  done
  text=${text//$'\\\n'/}
  mkdir -p "$credentials"
  while read -r credential; do
    cp "${credential#*:}" "$credentials/${credential%%:*}"
  done < <(sed -n 's/^LoadCredential=//p' <<<"$text")
  command=$(sed -n 's|^ExecStart=\(/usr/bin/\)\?||p' <<<"$text")
  cd /
  exec env -i PATH="$usr/bin:/usr/sbin:/usr/bin:/bin" sh -c "exec ${command//%d/$credentials}"
}

exec 4<>/run/starts
echo $$ >"$machine/pid"
while read -r unit <&4; do
  run "$unit" >>"/var/log/$unit.log" 2>&1 </dev/null 4<&- &
  echo $! >"/run/$unit.pid"
done
