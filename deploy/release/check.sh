#!/usr/bin/env bash
# Checks the files of a release. Needs root, lintian, rpm, binutils, qemu-user-static and libc6-arm64-cross.
# tests/servers/lifecycle.sh installs and upgrades them.
set -euo pipefail
scripts=$(realpath "$(dirname "$0")")
cd "${1:?usage: check.sh FOLDER}"
BYTES_MAX=25000000
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'echo "FAILED: $BASH_COMMAND" >&2' ERR

sha256sum --check --quiet --ignore-missing SHA256SUMS
for file in swarm-*; do
  [ "$(stat --format=%s "$file")" -le $BYTES_MAX ] || echo "warning: $file is larger than $BYTES_MAX bytes"
done
lintian --allow-root --fail-on error ./*.deb

for architecture in amd64 arm64; do
  root=$work/$architecture
  # The empty root has no shell for the scripts.
  rpm --root "$root" --install --nodeps --noscripts --ignorearch swarm-*-$architecture.rpm
  tar -xzOf swarm-*-linux-$architecture.tar.gz swarm | cmp - "$root/usr/bin/swarm"
  "$scripts/check-program.sh" "$root/usr/bin/swarm"
  # The program must not contain the paths of the builder's toolchain.
  [ "$(grep --count --text lib/rustlib/src "$root/usr/bin/swarm")" = 0 ]
  newest=$({ echo GLIBC_2.28; readelf --version-info "$root/usr/bin/swarm" | grep -o 'GLIBC_[0-9.]*'; } | sort -V | tail -n 1)
  [ "$newest" = GLIBC_2.28 ]
done

# The namespaces end all processes of the node. Without binfmt_misc, the node warns that it cannot start its traffic process.
SWARM_HOST=unix://$work/swarm.sock timeout 5m unshare --net --pid --mount-proc --kill-child bash -eus "$work" <<'END'
ip link set lo up
work=$1
swarm() { qemu-aarch64-static -L /usr/aarch64-linux-gnu "$work/arm64/usr/bin/swarm" "$@"; }
swarm daemon --state-dir "$work/state" --secrets-dir "$work/secrets" --engine none --log-level warn &
until swarm version &>/dev/null; do sleep 1; done
swarm init --advertise-addr 127.0.0.1 >/dev/null
swarm node inspect --format '{{.Description.Platform.Architecture}} {{.Status.State}}' self | grep 'aarch64 ready'
END
echo passed
