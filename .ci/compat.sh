#!/usr/bin/env bash
# Checks that the client libraries still offer what they offered in the previous release, which deploy/previous.sh names.
#
#   .ci/compat.sh [rust] [go] [python] [typescript] [java]   check these libraries; all by default
#   .ci/compat.sh --self-test            remove a function from a copy of each client, and expect the check to name it
#   .ci/compat.sh --keep FOLDER          store the APIs of all but Rust in FOLDER/api, for a new release
#
# The tools are cargo-semver-checks, apidiff and griffe, which this script installs. The old APIs for Go and Python are in
# tests/kept. Those of the crates come from the history, because rustdoc's format changes with the compiler.
# cargo-semver-checks does not compare the types of parameters or results; the kept examples cover some of those.
# For TypeScript and Java, each stored declaration must stay as it is; new ones may be added.
# OARLOCK_COMPAT_TREE names another checkout to check or to store.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "$0")/.."

semver_version=0.51.0
apidiff_version=v0.0.0-20261121134650-e1094eeca1b5
griffe_version=2.4.1
tools=${OARLOCK_SERVERS:-$HOME/.cache/oarlock/servers}
semver=$tools/cargo-semver-checks-$semver_version
apidiff=$tools/apidiff-$apidiff_version
griffe=$tools/griffe-$griffe_version
# deploy/setup.sh installs Go there if the machine has no Go, or an old version.
PATH=$tools/go-1.26/bin:$PATH

commit=$(sed -n 's/^commit=//p' deploy/previous.sh)
tree=$(realpath "${OARLOCK_COMPAT_TREE:-.}")
work=$(realpath -m "${CARGO_TARGET_DIR:-target}")/compat
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

fail() {
  echo "error: $*" >&2
  exit 1
}

install_semver_checks() {
  [ ! -x "$semver/bin/cargo-semver-checks" ] || return 0
  rm -rf "$semver"
  if micromamba create --yes --quiet --no-rc --override-channels --channel conda-forge --prefix "$semver" \
    "cargo-semver-checks=$semver_version" >/dev/null 2>&1; then
    return
  fi

  # Optimizing the tool would take longer than many runs of it.
  echo "compiling cargo-semver-checks $semver_version, as micromamba cannot install it"
  CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 \
    cargo install --quiet --locked --target-dir "$scratch/install" --root "$semver" "cargo-semver-checks@$semver_version"
}

install_apidiff() {
  command -v go >/dev/null || fail "Go is missing; deploy/setup.sh --clients installs it if micromamba is there"
  [ -x "$apidiff/apidiff" ] || GOBIN=$apidiff go install "golang.org/x/exp/cmd/apidiff@$apidiff_version"
}

install_griffe() {
  if "$griffe/bin/python" -c 'import griffe' 2>/dev/null; then return; fi
  python3 -m venv --clear "$griffe"
  "$griffe/bin/pip" install --quiet --disable-pip-version-check "griffe==$griffe_version"
}

# Writes the files of the checkout as a tar archive, also those that are not committed yet.
archive_tree() {
  git -C "$tree" ls-files -z --cached --others --exclude-standard |
    tar -c -C "$tree" --ignore-failed-read --warning=no-failed-read --null --files-from=-
}

# Prints the path of a stored API of the previous release, whose folder has the name of its commit or of its version.
kept_api() { # file
  local version path
  version=$(git show "$commit:Cargo.toml" | sed -n 's/^version = "\(.*\)"/\1/p')
  for path in tests/kept/"$commit"*/api/"$1" "tests/kept/$version/api/$1"; do
    if [ -s "$path" ]; then
      echo "$path"
      return
    fi
  done
  fail "tests/kept has no $1 for the previous release; --keep writes it"
}

# Prints the crates without `publish = false`. Further lines name their features, and the features that these enable.
published_crates() {
  cargo metadata --locked --no-deps --format-version 1 | python3 -c '
import json, sys
for crate in json.load(sys.stdin)["packages"]:
    if crate["publish"] != []:
        print(crate["name"])
        for feature, enabled in crate["features"].items():
            print(crate["name"], "feature", feature)
            for other in crate["features"].keys() & enabled:
                print(crate["name"], "feature", feature, "enables", other)'
}

# Reads a checkout as a tar archive. Makes a folder with the list of its published crates, and rustdoc's JSON of each.
describe_crates() ( # folder
  # All checkouts share the compiled dependencies. New dates keep cargo from reusing the crates of another checkout.
  rm -rf "$work/source" "$work/build/doc"
  mkdir "$work/source"
  cd "$work/source"
  tar -x --touch

  published_crates >crates.txt
  mapfile -t crates < <(grep -v ' ' crates.txt)
  [ ${#crates[@]} -gt 0 ] || fail "no crate is published"

  # The JSON output is unstable. cargo-semver-checks enables it on a stable compiler in the same way.
  RUSTC_BOOTSTRAP=1 CARGO_INCREMENTAL=0 \
    RUSTDOCFLAGS="-Z unstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow" \
    cargo doc --quiet --locked --no-deps --lib --all-features --target-dir "$work/build" "${crates[@]/#/--package=}"
  mv crates.txt "$work/build/doc/"
  mv "$work/build/doc" "$1"
)

check_rust() {
  local old new=$scratch/crates crates crate lock failed=0
  mkdir -p "$work"
  exec {lock}>"$work/lock"
  flock "$lock"

  old=$work/$commit-rust-$(rustc --version | cut -d ' ' -f 2)
  [ -d "$old" ] || git archive "$commit" | describe_crates "$old"
  archive_tree | describe_crates "$new"

  # Rustdoc's JSON does not list features.
  if grep -vxF -f "$new/crates.txt" "$old/crates.txt"; then fail "these crates or features are gone"; fi

  install_semver_checks
  mapfile -t crates < <(grep -v ' ' "$old/crates.txt")
  for crate in "${crates[@]//-/_}"; do
    echo "$crate:"
    # Without the release type, a step from 0.4 to 0.5 would count as a major release, which may break everything.
    "$semver/bin/cargo-semver-checks" semver-checks --release-type minor \
      --baseline-rustdoc "$old/$crate.json" --current-rustdoc "$new/$crate.json" || failed=1
  done
  return $failed
}

describe_go() ( # file
  install_apidiff
  cd "$tree/client/go"
  GOFLAGS="-trimpath -buildvcs=false" "$apidiff/apidiff" -m -w "$1" "$(go list -m)"
)

check_go() {
  local kept changes
  kept=$(kept_api go.zip)
  describe_go "$scratch/new.zip"

  # apidiff exits with 0 whatever it finds.
  changes=$("$apidiff/apidiff" -m -incompatible "$kept" "$scratch/new.zip")
  [ -z "$changes" ] || fail "incompatible changes:"$'\n'"$changes"
}

describe_python() { # file
  install_griffe
  "$griffe/bin/python" .ci/python_api.py describe "$tree/client/python/src" >"$1"
}

check_python() {
  local kept
  kept=$(kept_api python.json.gz)
  gzip -dc "$kept" >"$scratch/old.json"
  describe_python "$scratch/new.json"
  "$griffe/bin/python" .ci/python_api.py compare "$scratch/old.json" "$scratch/new.json"
}

describe_typescript() { # file
  "$tree/client/typescript/workspace.sh" "$scratch/typescript" --noCheck
  (cd "$scratch/typescript" && node describe-api.js) | sort >"$1"
  rm -rf "$scratch/typescript"
}

describe_java() { # file
  "$tree/client/java/workspace.sh" "$scratch/java" --quiet compile
  (cd "$scratch/java" && ./describe-api.sh) >"$1"
  rm -rf "$scratch/java"
}

check_declarations() { # language
  local kept=client/$1/first-api.txt
  # Until a release has the client, its first API is the measure.
  if git cat-file -e "$commit:client/$1" 2>/dev/null; then kept=$(kept_api "$1.txt"); fi
  "describe_$1" "$scratch/new.txt"
  if grep -vxF -f "$scratch/new.txt" "$kept"; then fail "these declarations are gone or have changed"; fi
}

check_typescript() { check_declarations typescript; }
check_java() { check_declarations java; }

check() { # languages...
  local language failed=()
  git cat-file -e "$commit^{commit}" 2>/dev/null || fail "this clone lacks the previous release, $commit: git fetch --unshallow"

  for language in "$@"; do
    [[ $language =~ ^(rust|go|python|typescript|java)$ ]] || fail "usage: $0 [LANGUAGE...] | --self-test | --keep FOLDER"
    # Inside a condition, bash would ignore `set -e`, and a tool that fails could pass.
    set +e
    (
      set -e
      "check_$language"
    )
    case $? in
      0) echo "ok  $language: compatible with $commit" ;;
      *) failed+=("$language") ;;
    esac
    set -e
  done
  [ ${#failed[@]} -eq 0 ] || fail "the check against $commit failed for: ${failed[*]}"
}

keep() { # folder
  if [ -e "$1/api/go.zip" ] || [ -e "$1/api/python.json.gz" ]; then fail "$1 has its APIs, which are stored only once"; fi
  describe_go "$scratch/go.zip"
  describe_python "$scratch/python.json"
  describe_typescript "$scratch/typescript.txt"
  describe_java "$scratch/java.txt"

  python3 -m zipfile --extract "$scratch/go.zip" "$scratch/go"
  if grep -rlF -e "$tree/client/" -e "$(go env GOMODCACHE)" "$scratch"; then fail "these files contain paths of this machine"; fi

  gzip -9 --no-name "$scratch/python.json"
  mkdir -p "$1/api"
  mv "$scratch/go.zip" "$scratch/python.json.gz" "$scratch"/{typescript,java}.txt "$1/api/"
}

# Edits a file of the copy, and expects the check to fail with a finding. A compiler's error does not count.
expect_finding() { # language, file, sed script, pattern of the finding
  sed -i "$3" "$scratch/copy/$2"
  if cmp -s "$tree/$2" "$scratch/copy/$2"; then fail "$2 no longer has the function that the self-test removes"; fi

  if OARLOCK_COMPAT_TREE=$scratch/copy .ci/compat.sh "$1" >"$scratch/log" 2>&1; then
    fail "$1: the check passes although a function is gone"
  fi
  grep -E "$4" "$scratch/log" || fail "$1: the check does not name the function:"$'\n'"$(cat "$scratch/log")"
  echo "ok  $1: the check finds a removed function"
  cp "$tree/$2" "$scratch/copy/$2"
}

self_test() {
  git init --quiet "$scratch/copy"
  archive_tree | tar -x -C "$scratch/copy"

  expect_finding python client/python/src/oarlock/_client.py 's/def read_lock(/def _read_lock(/' 'Client.read_lock.*was removed'
  expect_finding python client/python/src/oarlock/aio/_key_calls.py 's/def cas(/def _cas(/' 'Client.cas.*was removed'
  expect_finding python client/python/src/oarlock/_readers.py 's/def instances(/def _instances(/' 'instances.*was removed'
  expect_finding typescript client/typescript/src/client.ts 's/  readLock(/  removed(/' 'Client: readLock'
  expect_finding java client/java/client/src/main/java/oarlock/Oarlock.java 's/ readLock(/ removed(/' 'Oarlock: .* readLock'
  expect_finding go client/go/oarlock/lock.go 's/) ReadLock(/) removed(/' 'ReadLock: removed'
  expect_finding rust client/src/cluster.rs 's/pub async fn close_session(/async fn close_session(/' '::close_session, previously'
}

case ${1:-} in
  --self-test) self_test ;;
  --keep) keep "${2:?--keep needs a folder}" ;;
  "") check python typescript java go rust ;;
  *) check "$@" ;;
esac
