#!/bin/sh
# Downloads a release of Swarm, verifies its signature, and installs it on this machine.
set -eu

# The build of a release fills in both settings.
default_url=''
keys=''

usage() {
  cat <<'END'
Usage: install.sh [--version VERSION] [--client | [--yes] [--join HOST:PORT]]

  --version VERSION  Version to install [default: the newest release, unless it is a downgrade]
  --client           Only install the program, without a node. This is the default on macOS
  --yes              Install missing packages, such as Docker, and open the ports of the firewall
  --join HOST:PORT   Join the cluster of this manager, with the token in SWARM_JOIN_TOKEN
END
}

fail() {
  echo "install.sh: $*" >&2
  exit 1
}

has() { command -v "$1" >/dev/null; }

download() {
  if has curl; then curl -fsSL --retry 3 -o "$1" "$url/$1"; else wget -q -O "$1" "$url/$1"; fi ||
    fail "cannot download $url/$1"
}

is_signed_by() {
  if has minisign; then
    minisign -Vq -P "$1" -m SHA256SUMS
    return
  fi
  # minisign signs the BLAKE2b hash of a file with Ed25519. Its keys and signatures start with a header of 10 bytes.
  { echo MCowBQYDK2VwAyEA | openssl base64 -d && echo "$1" | openssl base64 -d | tail -c 32; } >key &&
    sed -n 2p SHA256SUMS.minisig | openssl base64 -d -A | tail -c 64 >signature &&
    openssl dgst -blake2b512 -binary SHA256SUMS >digest &&
    openssl pkeyutl -verify -pubin -keyform DER -inkey key -rawin -in digest -sigfile signature
}

download_list() {
  has minisign || openssl version 2>/dev/null | grep -q '^OpenSSL [3-9]' ||
    fail 'cannot verify the release: install minisign, or OpenSSL 3'
  download SHA256SUMS
  download SHA256SUMS.minisig
  for key in $keys; do
    if is_signed_by "$key" >/dev/null 2>&1; then return; fi
  done
  fail "$url/SHA256SUMS has no valid signature. Nothing was installed"
}

newest() { sort -t . -k 1,1n -k 2,2n -k 3,3n | tail -n 1; }

# An outdated list also has a valid signature, so the download server could otherwise downgrade the program.
select_version() {
  version=$(sed -n "s/.*  swarm-\([0-9.]*\)-$platform.tar.gz$/\1/p" SHA256SUMS | newest)
  [ -n "$version" ] || fail "there is no release for $platform"
  for program in "$folder/swarm" /usr/bin/swarm; do
    installed=$("$program" --version 2>/dev/null </dev/null | sed -n 's/^swarm \([0-9.]*\).*/\1/p')
    [ "$(printf '%s\n' "$installed" "$version" | newest)" = "$version" ] ||
      fail "the newest release $version is older than the installed version $installed. To install it anyway, pass --version $version"
  done
}

download_program() {
  [ -n "$version" ] || select_version
  archive=swarm-$version-$platform.tar.gz
  grep -qF "  $archive" SHA256SUMS || fail "the list of releases does not contain $archive"
  download "$archive"
  line=$(if has sha256sum; then sha256sum "$archive"; else shasum -a 256 "$archive"; fi)
  grep -qxF "$line" SHA256SUMS || fail "$archive differs from its signed checksum. Nothing was installed"
  tar -xzf "$archive" swarm
}

install_node() {
  if [ -n "$yes" ]; then
    ./swarm machine install --prepare
    ./swarm machine open-ports
  else
    ./swarm machine install
    has dockerd || echo 'Docker is missing, so this node cannot run containers. --yes installs it.' >&2
  fi
  [ -n "$manager" ] || return 0
  export SWARM_HOST=unix:///run/swarm/swarm.sock
  if [ "$(./swarm info --format '{{.Swarm.LocalNodeState}}')" = inactive ]; then
    ./swarm join "$manager"
  else
    echo 'This machine is already in a cluster, and stays there.' >&2
  fi
}

main() {
  version='' client='' yes='' manager=''
  while [ $# -gt 0 ]; do
    case $1 in
      --version) version=${2:?--version needs a value}; shift ;;
      --join) manager=${2:?--join needs a value}; shift ;;
      --client) client=1 ;;
      --yes) yes=1 ;;
      --help) usage; exit ;;
      *) usage >&2; exit 125 ;;
    esac
    shift
  done
  [ -n "$keys" ] || fail 'this script is not part of a release. Install your own build with: sudo ./swarm machine install'
  url=${SWARM_DOWNLOAD_URL:-$default_url}
  case $(uname -sm) in
    'Linux x86_64') platform=linux-amd64 ;;
    'Linux aarch64') platform=linux-arm64 ;;
    'Darwin arm64') platform=macos-arm64 client=1 ;;
    *) fail "there is no release for $(uname -sm)" ;;
  esac
  [ -z "$manager" ] || [ -z "$client" ] || fail 'a client cannot join a cluster'
  [ -z "$manager" ] || [ -n "${SWARM_JOIN_TOKEN:-}" ] || fail '--join needs the token in SWARM_JOIN_TOKEN'
  folder=/usr/local/bin
  if [ "$(id -u)" -ne 0 ]; then
    [ -n "$client" ] || fail 'a node needs root: use sudo, or --client'
    folder=$HOME/.local/bin
  fi

  # Some servers forbid running programs from /tmp.
  mkdir -p "$folder"
  work=$(mktemp -d "$folder/.swarm-XXXXXX")
  trap 'rm -rf "$work"' EXIT
  trap 'exit 130' HUP INT TERM
  cd "$work"
  download_list
  download_program
  if [ -n "$client" ]; then mv swarm "$folder/swarm"; else install_node; fi
  echo "Installed Swarm $version as $folder/swarm."
  case :$PATH: in *:"$folder":*) ;; *) echo "Add $folder to your PATH." ;; esac
}

# An incomplete download of this script runs nothing.
main "$@"
