# Runs the tests, the linters and the compatibility check for each change.
# actionlint accepts this workflow, but it has not run on GitHub yet.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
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
      - run: .ci/run

  compat:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the previous release is built from the history
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make compat
