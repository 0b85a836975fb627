#!/usr/bin/env bash
# Creates the archive and the packages of one platform. NATIVE is the same version of the program for this machine.
#
#   package.sh FOLDER PLATFORM PROGRAM NATIVE
set -euo pipefail
umask 022
out=$1 platform=$2 program=$3 native=$4
here=$(cd "$(dirname "$0")" && pwd)
VERSION=$("$native" --version | cut -d ' ' -f 2)
export VERSION ARCHITECTURE=${platform#*-}
name=$out/swarm-$VERSION-$platform
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
cd "$stage"

install -m 755 "$program" swarm
install -m 644 "$here/../../LICENSE" .
install -m 644 "$out/swarm-$VERSION-licences.txt" licences.txt
# xz would be smaller, but not every server can unpack it.
tar --create --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" swarm LICENSE licences.txt |
  libdeflate-gzip -12 >"$name.tar.gz"
[[ $platform == linux-* ]] || exit 0

"$native" man man >/dev/null
for shell in bash zsh fish; do "$native" completion $shell >$shell; done
for file in swarm.service swarm-upgrade.service swarm.env; do sed 's|/usr/local/bin/|/usr/bin/|' "$here/../$file" >$file; done
sed "/^# add-users.sh/r $here/add-users.sh" "$here/after-install.sh" >after-install.sh
install "$here"/{before-install,before-remove,after-remove}.sh .
cat >copyright <<END
Copyright $(date --utc --date="@$SOURCE_DATE_EPOCH" +%Y) The Swarm authors

Licensed under the Apache License 2.0: see /usr/share/common-licenses/Apache-2.0.
The licences of the included libraries are in licences.txt.gz.
END
cat >changelog <<END
swarm-cluster ($VERSION) stable; urgency=medium

  * See NEWS.gz.

 -- $SWARM_MAINTAINER  $(date --utc --rfc-email --date="@$SOURCE_DATE_EPOCH")
END
install -m 644 "$here/../../CHANGELOG.md" NEWS
gzip -9n man/* changelog NEWS licences.txt
find . -exec touch --date="@$SOURCE_DATE_EPOCH" {} +
for format in deb rpm; do
  nfpm package --config "$here/package.yaml" --packager $format --target "$name.$format" >/dev/null
done
# Real xz, with its filter for machine code, compresses much better than nfpm.
ar x "$name.deb"
rm "$name.deb"
# The dpkg of older distributions lacks the filter for arm64.
filter=()
[ "$ARCHITECTURE" != amd64 ] || filter=(--x86)
xz --threads=1 "${filter[@]}" --lzma2=preset=9 data.tar
ar rcD "$name.deb" debian-binary control.tar.gz data.tar.xz
