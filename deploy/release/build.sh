#!/usr/bin/env bash
# Builds all files of a release into a folder, and publishes nothing. RELEASING.md describes the settings.
#
#   deploy/release/build.sh FOLDER [PLATFORM…]
set -euo pipefail
out=$(realpath -m "${1:?usage: build.sh FOLDER [PLATFORM…]}")
platforms=("${@:2}")
[ ${#platforms[@]} -gt 0 ] || platforms=(linux-amd64 linux-arm64 macos-arm64)
: "${SWARM_DOWNLOAD_URL:?set the address of the downloads}" "${SWARM_PUBLIC_KEYS:?set the public keys}"
: "${SWARM_MAINTAINER:?set the name and the address of the maintainer}"
SWARM_SECRET_KEY=$(realpath -e "${SWARM_SECRET_KEY:?set the file with the secret key}")
cd "$(dirname "$0")/../.."
[ -z "$(git status --porcelain)" ] || { echo 'the checkout has changes: commit or remove them' >&2; exit 1; }
# shellcheck source=deploy/release/tools.sh
source deploy/release/tools.sh

declare -A TARGETS=([linux-amd64]=x86_64-unknown-linux-gnu [linux-arm64]=aarch64-unknown-linux-gnu [macos-arm64]=aarch64-apple-darwin)
GLIBC=2.28
program() { echo "$CARGO_TARGET_DIR/${TARGETS[$1]}/dist/swarm"; }

compile() (
  # The programs must not depend on the folders or the time of the build.
  export RUSTFLAGS='' CFLAGS='' SOURCE_DATE_EPOCH=0
  # With the component rust-src, the compiler would otherwise record the local paths of the standard library.
  standard_library=$(rustc --print sysroot)/lib/rustlib/src/rust=/rustc/$(rustc -vV | sed -n 's/^commit-hash: //p')
  for mapping in "${CARGO_HOME:-$HOME/.cargo}=cargo" "$CARGO_TARGET_DIR=target" "$standard_library"; do
    RUSTFLAGS+=" --remap-path-prefix=$mapping"
    CFLAGS+=" -ffile-prefix-map=$mapping"
  done
  targets=()
  for platform in "$@"; do
    target=${TARGETS[$platform]:?unknown platform}
    rustup target list --installed | grep -x "$target" >/dev/null || rustup target add "$target"
    targets+=("--target=${target/%-gnu/-gnu.$GLIBC}")
  done
  SWARM_COMMIT=$(git rev-parse --short=12 HEAD) cargo zigbuild --locked --profile dist --no-default-features \
    --package swarm "${targets[@]}"
)

# The program for this machine generates the manual pages of all platforms.
linux=(linux-amd64)
for platform in "${platforms[@]}"; do
  case $platform in
    linux-amd64) ;;
    linux-*) linux+=("$platform") ;;
    # In the same command as Linux, the client would get the features of the daemon's libraries, which need Apple's SDK.
    *) compile "$platform" ;;
  esac
done
# The last step of a program uses only one core, so one command for all programs is faster.
compile "${linux[@]}"
native=$(program linux-amd64)
version=$("$native" --version | cut -d ' ' -f 2)
mkdir -p "$out"
python3 deploy/release/licences.py >"$out/swarm-$version-licences.txt"
for platform in "${platforms[@]}"; do
  deploy/release/package.sh "$out" "$platform" "$(program "$platform")" "$native"
done
python3 deploy/release/guide.py "$native" "$out/guide"
deploy/release/sign.sh "$out"
du --apparent-size --si "$out"/swarm-"$version"-*
