#!/usr/bin/env bash
# Installs the tools that checks and tests need in addition to the Rust toolchain. Installed tools are skipped.
#
# iproute2   network namespaces for partition tests, and cluster addresses of containers
# faketime   wall clocks that can be changed
# mount      small disks that can be full
# nftables   connections from tasks to their networks
# procps     ps and pgrep, which find remaining processes
# busybox    image for container tests
# docker-registry  local registry for tests that pull images
# nginx, postgresql, redis  servers that tests run as services, with their clients; curl and wrk are clients of nginx
# etcd       database cluster that tests deploy from a Compose file
# age, zstd  read backups of volumes without Swarm
# jq         the examples of entry programs use it
# python3    the probes that compare a cluster network with a bridge
# strace     counts the system calls of the traffic process
# pebble     ACME server for tests of certificates
# chromium   web browser for tests of the dashboard
# prometheus contains promtool, which checks metrics and alerts
# gcc, g++   C code of the cryptography library, and libFuzzer in C++ (tests/fuzz/run.sh)
# seaweedfs  S3 server for backups of volumes (the program weed); only installed if micromamba is available
# actionlint checks the workflow for GitHub in the guide; only installed if micromamba is available
# traefik    reverse proxy that tests deploy; only installed if micromamba is available
# opentofu, rclone, fuse3  tools that must work, with Docker's provider and a new Compose; these also need micromamba
# docker-compose  starts the project that `swarm stack import` takes over
# cargo-nextest   runs the tests of several programs at the same time (tests/run.sh)
# cargo-deny licences, bans and sources of the dependencies
# docker.io  the docker command and the Docker Engine, which this script starts if necessary
# openssl    creates a certificate for the commands of the guide
# systemd, openssh-server, sudo, ufw, minisign  servers on which tests install and upgrade signed releases
set -euo pipefail

# Oldest and newest version that were tested with deny.toml.
cargo_deny_version_min=0.19.0
cargo_deny_version=0.20.2
cargo_nextest_version=0.9.132

missing=()
need() { command -v "$1" >/dev/null 2>&1 || missing+=("$2"); }
need dockerd docker.io
docker compose version >/dev/null 2>&1 || need docker-compose docker-compose
need openssl openssl
need ip iproute2
need faketime faketime
need mount mount
need nft nftables
need ps procps
need gcc gcc
need g++ g++
need git git
need promtool prometheus
need busybox busybox-static
need chromium chromium
need docker-registry docker-registry
need nginx nginx-light
need etcd etcd-server
need curl curl
need jq jq
need fusermount3 fuse3
[ -x /usr/bin/python3 ] || missing+=(python3)
need strace strace
need wrk wrk
need age age
need zstd zstd
need pebble pebble
need systemctl systemd
need sshd openssh-server
need sudo sudo
need ufw ufw
need minisign minisign
need redis-server redis-server
need redis-cli redis-tools
# PostgreSQL's server programs are in a folder for each version, not in $PATH.
ls /usr/lib/postgresql/*/bin/initdb >/dev/null 2>&1 || missing+=(postgresql)
need pgbench postgresql-client

if [ ${#missing[@]} -gt 0 ]; then
  as_root=()
  if [ "$(id -u)" -ne 0 ]; then as_root=(sudo -n); fi
  echo "installing: ${missing[*]}"
  export DEBIAN_FRONTEND=noninteractive
  "${as_root[@]}" apt-get -qq update
  # RUNLEVEL=1 prevents installed services from starting. Tests start the servers that they need on their own ports.
  "${as_root[@]}" env RUNLEVEL=1 apt-get -qq install --yes --no-install-recommends "${missing[@]}" >/dev/null
fi

if ! docker info >/dev/null 2>&1; then
  service docker start || true # the engine may already be starting
  timeout 120 sh -c 'until docker info >/dev/null 2>&1; do sleep 1; done' || docker info
fi

# from_conda PROGRAM PACKAGE…: installs a missing program from conda-forge, if micromamba is available.
from_conda() {
  if command -v "$1" >/dev/null 2>&1 || ! command -v micromamba >/dev/null 2>&1; then return; fi
  local cargo_home=${CARGO_HOME:-$HOME/.cargo}
  if timeout 300 micromamba create --quiet --yes --prefix "$cargo_home/$1" --channel conda-forge "${@:2}"; then
    mkdir -p "$cargo_home/bin"
    ln -sf "$cargo_home/$1/bin/$1" "$cargo_home/bin/"
  fi
}
# These versions are exact, because the options of the servers change often.
from_conda weed seaweedfs=4.18
from_conda traefik traefik=3.7.1
from_conda tofu opentofu terraform-provider-docker=4.2.0 docker-compose=5.5.1
from_conda rclone rclone
from_conda actionlint actionlint=1.7
# These save minutes. If they are not available, the next steps build them.
from_conda cargo-deny "cargo-deny>=$cargo_deny_version_min,<=$cargo_deny_version"
from_conda cargo-nextest "cargo-nextest=$cargo_nextest_version"

command -v cargo-nextest >/dev/null 2>&1 || cargo install --quiet --locked --debug "cargo-nextest@$cargo_nextest_version"

if ! command -v cargo-deny >/dev/null 2>&1; then
  echo "building cargo-deny $cargo_deny_version (a few minutes, once)"
  # Minimize the build time instead of the running time, because cargo-deny only reads one lock file.
  CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 \
    cargo install --quiet --locked --no-default-features "cargo-deny@$cargo_deny_version"
fi

for tool in ip ps mount faketime gcc g++ git cargo-deny busybox chromium docker dockerd docker-registry nginx wrk \
  psql redis-server etcd promtool weed traefik; do
  printf '%-11s %s\n' "$tool" "$(command -v "$tool" || echo 'absent')"
done
