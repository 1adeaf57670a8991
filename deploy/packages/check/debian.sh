# shellcheck shell=bash disable=SC2154 # check.sh and common.sh set the variables
# The Debian packages on one machine: the first lock, wrong settings, upgrade, removal and purge.

# shellcheck source=deploy/packages/check/wrapped.sh
. "$here/check/wrapped.sh"

first_lock() {
  local install='apt install ./dist/oarlock_*.deb' start='oarlock dev' lock='oarlock lock deploy -- echo "I hold the lock"'
  local command began
  for command in "$install" "$start" "$lock"; do
    grep -qF "$command" "$checkout/README.md" || fail "the README does not say: $command"
  done
  add_machine bare 9 bare
  install -D --mode=644 --target-directory=bare/root/root/dist "$dist"/*.deb
  began=$SECONDS
  # A reader waits until `oarlock dev` has printed its addresses.
  succeeds nspawn bare --pipe --chdir=/root timeout 120 bash -ec \
    "$install; $start >dev.log & until grep -qs ENDPOINTS dev.log; do sleep 0.1; done; $lock; kill \$!; wait"
  says '^I hold the lock$'
  [ $((SECONDS - began)) -lt 60 ] || fail "the first lock took $((SECONDS - began)) s"
  ok "on a bare Debian, from the package to the first held lock in $((SECONDS - began)) s"

  succeeds nspawn bare --pipe --chdir=/root bash -ec \
    'apt install ./dist/oarlock-server_*.deb; cp /usr/share/oarlock/oarlockd.toml /etc/oarlock/; oarlock-setup'
  says 'systemd does not run here'
  ok "the server can be installed and set up without systemd"
}

has_its_data() {
  eventually on one oarlock get /greeting
  says hello
}

install_only() {
  # Administrators create the group beforehand, to give it the certificates.
  succeeds on one groupadd --system oarlock
  succeeds on one 'apt install -y ./oarlock*.deb'
  says 'nothing was started'
  power_off one
  boot one
  equal "the state of the service without settings" "$(on one systemctl show -p ActiveState --value oarlock)" inactive
  succeeds on one 'zcat /usr/share/man/man1/oarlock{,d}.1.gz /usr/share/man/man8/oarlock-{setup,restart}.8.gz'
  says 'TH OARLOCK ' 'listen\\-peer\\-urls' 'TH OARLOCK-SETUP' 'TH OARLOCK-RESTART'
  succeeds on one '. /usr/share/bash-completion/completions/oarlock; complete -p oarlock'
  succeeds on one 'zcat /usr/share/man/man1/oarlock-lock-run.1.gz; cat /usr/share/doc/oarlock/docs/from-etcd.md'
  ok "the packages have the manual, man pages and completions, and start nothing, also after a reboot"
}

wrong_settings() {
  local wrong line
  fails on one oarlock-setup
  says 'there is no /etc/oarlock/oarlockd.toml'
  line=$(($(wc -l <one/root/usr/share/oarlock/oarlockd.toml) + 1))
  for wrong in 'election-timeout = "soon"' 'election-timeout = 1' 'listen-clients = "here"' 'log-level = info' \
    'log-level = "loud"'; do
    { cat one/root/usr/share/oarlock/oarlockd.toml && echo "$wrong"; } >one/root/etc/oarlock/oarlockd.toml
    fails on one oarlock-setup
    says 'Nothing was started' /etc/oarlock/oarlockd.toml "line $line\\b"
    equal "the files in the data directory" "$(ls -A one/root/var/lib/oarlock)" ""
    equal "the member's process" "$(member_process one)" 0
  done
  ok "wrong settings start nothing, and the message names the line"

  on one "sed 's/127.0.0.1:2380/10.0.0.77:2380/' /usr/share/oarlock/oarlockd.toml >/etc/oarlock/oarlockd.toml"
  fails on one oarlock-setup
  says 'does not start' 10.0.0.77
  ok "oarlock-setup shows why a member does not start"
}

upgrade() { # number of the version
  later_packages "one/root/root/$1" "$1"
  before=$(member_process one)
  succeeds on one "apt install -y ./$1/*.deb"
}

is_not_restarted() { equal "the member's process" "$(member_process one)" "$before"; }

upgrades() {
  on one 'cp /usr/share/oarlock/oarlockd.toml /etc/oarlock/'
  succeeds on one oarlock-setup
  eventually on one oarlock put /greeting hello
  succeeds on one "stat -c %U /proc/$(member_process one)"
  says '^oarlock$'

  upgrade 1
  says 'was not restarted' 'there is no /etc/oarlock/client.toml'
  is_not_restarted
  sed -n 's/.*with a line such as: //p' <<<"$printed" >one/root/etc/oarlock/client.toml

  on one "echo 'election-timeout = \"soon\"' >>/etc/oarlock/oarlockd.toml"
  upgrade 2
  says 'was not restarted' 'line [0-9]+'
  is_not_restarted
  ok "an upgrade with wrong settings lets the old member run on"

  on one "sed -i '\$d' /etc/oarlock/oarlockd.toml"
  on one "echo 'listen-metrics-urls = \"http://10.0.0.1:2381\"' >>/etc/oarlock/oarlockd.toml"
  on one 'sed -i s/^RESTART=yes/RESTART=no/ /etc/default/oarlock'
  upgrade 3
  says 'still runs the old program'
  is_not_restarted
  ok "RESTART=no survives an upgrade, and prevents the restart"

  on one 'sed -i s/^RESTART=no/RESTART=yes/ /etc/default/oarlock'
  upgrade 4
  says 'serves again'
  equal "the member's program" "$(on one readlink "/proc/$(member_process one)/exe")" /usr/bin/oarlockd
  eventually curl -sSf --noproxy '*' http://10.0.0.1:2381/readyz
  has_its_data
  ok "an upgrade restarts the member with its changed settings and its data"

  mv one/root/etc/oarlock/client.toml client.toml
  echo 'export OARLOCK_ENDPOINTS=http://127.0.0.1:2379' >one/root/etc/oarlock/client.env
  succeeds on one oarlock-restart
  says 'serves again'
  mv client.toml one/root/etc/oarlock/
  ok "the client.env of earlier packages still works"

  power_off one
  boot one
  has_its_data
  ok "the member starts at boot"
}

removal() {
  before=$(member_process one)
  succeeds on one apt remove -y oarlock-server
  fails on one test -e "/proc/$before"
  succeeds on one 'apt install -y ./4/*.deb && oarlock-setup'
  has_its_data
  ok "removal stops the member, and keeps settings and data"

  on one 'echo secret >/etc/oarlock/root.password; echo line >/var/log/oarlock/audit.log'
  succeeds on one apt purge -y oarlock-server oarlock
  says 'data stays in /var/lib/oarlock' 'audit log stays in /var/log/oarlock'
  equal "the files in /etc/oarlock" "$(ls -A one/root/etc/oarlock)" root.password
  succeeds on one 'apt install -y ./oarlock*.deb && cp /usr/share/oarlock/oarlockd.toml /etc/oarlock/ && oarlock-setup'
  has_its_data
  ok "a purge removes the settings, and keeps the data"
}

add_machine one 1 server
cp "$dist"/*.deb one/root/root/
boot one
install_only
wrong_settings
upgrades
eventually on one oarlock status
wrapped_service
removal
power_off one
first_lock
