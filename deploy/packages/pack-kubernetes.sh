#!/usr/bin/env bash
# Copies the chart and the manifests into the folder OUT, for build.sh: deploy/packages/pack-kubernetes.sh VERSION OUT
set -euo pipefail
[ $# -eq 2 ] || { echo "usage: $0 VERSION OUT" >&2; exit 2; }
cp -r "$(dirname "$0")"/{helm,kubernetes} "$2/"
sed -i "s/@VERSION@/$1/" "$2"/kubernetes/*.yaml
sed -i -E "/^#/d; s/^(version|appVersion): .*/\1: $1/" "$2/helm/Chart.yaml"
