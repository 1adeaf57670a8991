#!/usr/bin/env bash
# Generates the manifests in kubernetes/ and the ServiceMonitor from the chart in helm/: deploy/packages/manifests.sh
#
# With --check it changes nothing, and fails if they differ or `helm lint` objects. Without Helm that check is skipped,
# or fails with OARLOCK_REQUIRE=helm.
set -euo pipefail
cd "$(dirname "$0")"
[[ $* == "" || $* == --check ]] || { echo "usage: $0 [--check]" >&2; exit 2; }
PATH=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}/kubernetes-helm-4.2/bin:$PATH
if ! command -v helm >/dev/null; then
  echo "skipped: helm: the chart and its manifests: deploy/setup.sh --lint installs it with micromamba"
  [[ $* == --check && ,${OARLOCK_REQUIRE:-}, != *,helm,* ]]
  exit
fi

# build.sh fills in the version.
render() { # template
  echo "# Generated from deploy/packages/helm by deploy/packages/manifests.sh."
  helm template oarlock helm --namespace oarlock --show-only "templates/$1" \
    --set image.tag=VERSION,firstStart=true,serviceMonitor.enabled=true |
    sed '1d; s/:VERSION"/:@VERSION@"/; /^# Source: /d; /^$/d; s/\(_TOKEN: oarlock-\).*/\1cluster/'
}

failed=0
for manifest in kubernetes/{first-start,policies,services,statefulset}.yaml ../prometheus/servicemonitor.yaml; do
  text=$(render "${manifest##*/}")
  if [ $# -eq 0 ]; then
    echo "$text" >"$manifest"
  elif ! diff -u "$manifest" - <<<"$text"; then
    echo "$manifest differs from the chart: change the chart, and run deploy/packages/manifests.sh" >&2
    failed=1
  fi
done
helm lint --strict --quiet helm || failed=1
exit $failed
