name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # .ci/run needs root on Debian 12. Its tests start engines, and create namespaces, disks and control groups.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --cgroupns=host
      # Engines cannot store their layers in the overlay file system of this container.
      volumes:
        - engine:/var/lib/docker
        - temporary:/tmp
        - /dev:/dev
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          # Tests need an engine that shares their files and their network, instead of the engine of the runner.
          umount /var/run/docker.sock
          rm /var/run/docker.sock
      - run: .ci/run
