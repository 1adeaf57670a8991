# Runs `make nightly`. Each part has its own job, because GitHub ends a job after six hours.
# actionlint accepts this workflow, but it has not run on GitHub yet.
name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: |
          parts=$(make -s nightly-parts | jq --raw-input --null-input --compact-output '[inputs]')
          echo "parts=$parts" >>"$GITHUB_OUTPUT"

  part:
    name: ${{ matrix.part }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: rust:1.95-bookworm
      # Tests need namespaces, /dev/fuse, and a first process that reaps killed servers.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the previous release is built from the history
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make nightly ONLY="$PART"
        env:
          PART: ${{ matrix.part }}
      - name: Upload the histories of fault tests, and the fuzzers' failing inputs
        if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: failure-${{ strategy.job-index }}
          path: |
            ~/.cache/oarlock/jepsen
            ~/.cache/oarlock/target/fuzz/*/log
            ~/.cache/oarlock/target/fuzz/*/*-*
            !~/.cache/oarlock/target/fuzz/build
          if-no-files-found: ignore
