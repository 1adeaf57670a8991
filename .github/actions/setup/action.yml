# This action has not run on GitHub yet.
name: Set up
description: Adds to the image rust:1.95-bookworm what deploy/setup.sh expects and does not install
runs:
  using: composite
  steps:
    - name: Install Maven, Java, clippy and rustfmt
      shell: bash
      run: |
        # The checkout belongs to the runner's user, and the container runs as root.
        git config --system --add safe.directory "$GITHUB_WORKSPACE"
        git config --system --add safe.directory "$GITHUB_WORKSPACE/.git"
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
          default-jdk-headless fuse3 maven python3-venv sudo
        rustup component add clippy rustfmt
    - uses: actions/setup-go@v6
      with:
        go-version: "1.26"
        cache: false
    - uses: actions/setup-node@v6
      with:
        node-version: "20"
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
        generate-run-shell: false
