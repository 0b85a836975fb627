#!/usr/bin/env bash
# Writes install.sh into a folder with release files, adds the files to its list of checksums, and signs the list.
set -euo pipefail
export LC_ALL=C
here=$(cd "$(dirname "$0")" && pwd)
cd "$1"

verify() {
  for key in $SWARM_PUBLIC_KEYS; do minisign -Vq -P "$key" -m SHA256SUMS 2>/dev/null && return; done
  echo "$PWD/SHA256SUMS has no valid signature from a key in SWARM_PUBLIC_KEYS" >&2
  exit 1
}

earlier=''
if [ -e SHA256SUMS ]; then
  verify
  earlier=$(cat SHA256SUMS)
fi
sed -e "s|^default_url=.*|default_url='$SWARM_DOWNLOAD_URL'|" -e "s|^keys=.*|keys='$SWARM_PUBLIC_KEYS'|" \
  "$here/../install.sh" >install.sh
list=$({ echo "$earlier"; sha256sum swarm-*; } | grep '  swarm-' | sort --key=2 | uniq)
changed=$(uniq --skip-fields=1 --repeated <<<"$list")
[ -z "$changed" ] || { printf 'these files differ from an earlier release: raise the version\n%s\n' "$changed" >&2; exit 1; }
{ sha256sum install.sh; echo "$list"; } >SHA256SUMS
# The default comment contains the current time.
minisign -S -s "$SWARM_SECRET_KEY" -t 'releases of Swarm' -m SHA256SUMS
verify
