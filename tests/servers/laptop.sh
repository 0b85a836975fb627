# shellcheck shell=bash
# Functions for lifecycle.sh and restore.sh: three servers, and a laptop that has SSH access, a download server and its own signing keys.

machines() { "$MACHINES" "$@"; }
on() { machines ssh "$@"; }
on_all() { local i pids=(); for i in 1 2 3; do on $i "$1" </dev/null & pids+=($!); done; for i in "${pids[@]}"; do wait "$i"; done; }
swarm() { machines outside "$SWARM" "$@"; }
get() { machines outside curl --silent --show-error --fail --noproxy '*' --max-time 30 "$@"; }
step() { printf '\n=== %s (after %d s)\n' "$1" "$SECONDS"; }

fail() {
  echo "FAILED: $*" >&2
  for i in 1 2 3; do on $i "journalctl --lines 12 --unit 'swarm*'" >&2 </dev/null || true; done
  exit 1
}

eventually() {
  local end=$((SECONDS + ${WAIT_SECONDS:-300}))
  until "$@" &>/dev/null; do
    ((SECONDS < end)) || fail "$*"
    sleep 0.5
  done
}

# prints PATTERN COMMAND…: the command succeeds, and its output matches.
prints() { local output; output=$("${@:2}") && grep -- "$1" <<<"$output"; }

# refuses PATTERN COMMAND…: the command fails, and its output matches.
refuses() {
  local output
  ! output=$("${@:2}" 2>&1) && grep -- "$1" <<<"$output" || fail "expected '$1' from ${*:2}: $output"
}

prepare_laptop() {
  mkdir bin downloads
  cat >ssh_config <<END
IdentityFile $DIR/image/key
StrictHostKeyChecking no
UserKnownHostsFile /dev/null
LogLevel error
END
  for i in 1 2 3; do printf 'Host server%s\nHostName %s\n' $i "$NET.$i"; done >>ssh_config
  # Parallel runs use the same addresses, and must not share connections.
  printf '#!/bin/sh\nexec %s -F %s/ssh_config -oControlPath=%s/%%n "$@"\n' "$(command -v ssh)" "$PWD" "$PWD" >bin/ssh
  chmod +x bin/ssh
  export PATH=$PWD/bin:$PATH SWARM_CONFIG=$PWD/config SWARM_DOWNLOAD_URL=http://$NET.254:8000
  unset SWARM_HOST SWARM_CONTEXT
  machines outside busybox httpd -p "$NET.254:8000" -h downloads
  minisign -G -W -p other.pub -s other.key >/dev/null
  if [ -n "${RELEASE:-}" ]; then
    cp "$RELEASE"/swarm-*-{linux-amd64.*,licences.txt} downloads
    tar -C bin -xzf downloads/*.tar.gz swarm
  else
    strip -o bin/swarm "$SWARM"
    minisign -G -W -p release.pub -s release.key >/dev/null
    SWARM_PUBLIC_KEYS=$(tail -n 1 release.pub)
    export SWARM_PUBLIC_KEYS SWARM_TEST_PUBLIC_KEYS=$SWARM_PUBLIC_KEYS SWARM_SECRET_KEY=$PWD/release.key
    on_all "mkdir /etc/systemd/system/swarm.service.d &&
      printf '[Service]\nEnvironment=SWARM_TEST_PUBLIC_KEYS=$SWARM_PUBLIC_KEYS\n' >/etc/systemd/system/swarm.service.d/keys.conf"
  fi
  SWARM=$PWD/bin/swarm
  old=$("$SWARM" --version | cut -d ' ' -f 2)
  # These versions have the same length, so that they can replace the text in the program.
  new=8${old:1} broken=9${old:1}
}

# publish VERSION [SCRIPT]: publishes the program with another version. If there is a script, it runs instead of the daemon.
publish() {
  mkdir -p "$1"
  if [ $# -eq 1 ]; then
    perl -0777 -pe "s/swarm-version=\Q$old\E/swarm-version=$1/g" "$SWARM" >"$1/swarm"
  else
    cat >"$1/swarm" <<END
#!/bin/sh
case \$1 in
  machine) install "\$0" /usr/local/bin/swarm ;;
  --version) echo swarm $1 ;;
  man | completion) exec $SWARM "\$@" ;;
  *) $2 ;;
esac
END
  fi
  chmod +x "$1/swarm"
  if [ -n "${RELEASE:-}" ]; then
    cp downloads/swarm-{"$old","$1"}-licences.txt
    "$top/deploy/release/package.sh" "$PWD/downloads" linux-amd64 "$PWD/$1/swarm" "$PWD/$1/swarm"
  else
    tar -C "$1" -c swarm | gzip -1 >"downloads/swarm-$1-linux-amd64.tar.gz"
  fi
  rm -f downloads/SHA256SUMS
  "$top/deploy/release/sign.sh" downloads
}

start_certificate_authority() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -keyout pebble.key -out pebble.pem \
    -addext "subjectAltName=IP:$NET.254" -addext basicConstraints=critical,CA:FALSE 2>/dev/null
  cat >pebble.json <<END
{ "pebble": { "listenAddress": "$NET.254:14000", "managementListenAddress": "$NET.254:15000",
  "certificate": "pebble.pem", "privateKey": "pebble.key", "httpPort": 80, "tlsPort": 443 } }
END
  machines outside setsid -f pebble-challtestsrv -defaultIPv4 "$NET.2" -defaultIPv6= -http01= -https01= -tlsalpn01= &>dns.log
  PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 machines outside setsid -f pebble -config pebble.json \
    -dnsserver 127.0.0.1:8053 &>pebble.log
  eventually get --insecure --output root.pem "https://$NET.254:15000/roots/0"
}

visit() { get --cacert root.pem --resolve "shop.test:443:$NET.$1" https://shop.test/; }

# Sends requests to each server, until `check_load`.
start_load() {
  : >responses
  touch load
  clients=()
  # The web server starts a process for each request, which takes long on an emulated machine.
  local rate=10
  [[ $MACHINES == */containers.sh ]] || rate=1
  for i in 1 2 3; do
    for _ in {1..2000}; do
      [ -e load ] || break
      get --cacert root.pem --resolve "shop.test:443:$NET.$i" --rate $rate/s 'https://shop.test/?[1-10]' || true
    done &>>responses &
    clients+=($!)
  done
}

check_load() {
  rm load
  wait "${clients[@]}"
  [ "$(sort --unique responses)" = shop ] || fail "requests have failed: $(sort responses | uniq --count)"
  echo "$(wc -l <responses) requests, and none has failed"
}

# Lists the files, users, processes and kernel rules of a server, without those of Docker, and without logs.
fingerprint() {
  on "$1" bash <<'END'
find /etc /usr/local /usr/{bin,lib/systemd} /var/{lib,tmp} /root /home /tmp /opt /srv \
  \( -regex '/var/lib/\(docker\|containerd\|systemd\|dpkg\|apt\|sudo\)' -o -name 'systemd-private-*' \) -prune -o -print 2>/dev/null | sort
# The files that end with a hyphen are the backups of `useradd`.
find /etc -type f ! -name '*-' -exec md5sum {} + | sort --key=2
find /run /sys/fs/cgroup /usr/share/{doc,man/man1} -maxdepth 3 -name 'swarm*'
pgrep --list-full '^swarm'
docker ps --all --quiet
docker network ls --format '{{.Name}}'
nft list tables | grep swarm
{ iptables-save; ip6tables-save; } | grep '^-A' | sort
ip -brief address | cut -d ' ' -f 1 | cut -d @ -f 1
ip rule
ip route | cut -d ' ' -f 1-3
END
}

clean_up() {
  ip netns pids "$GROUP-switch" | xargs --no-run-if-empty kill -KILL 2>/dev/null || true
  machines down
  rm -rf "$folder"
}

# run_steps FUNCTION…: runs the steps in a new folder. With KEEP=1, the machines keep running afterwards.
run_steps() {
  folder=$(mktemp -d)
  cd "$folder"
  trap 'rm -f load; if [ -n "${KEEP:-}" ]; then echo "The laptop is in $folder."; else clean_up; fi' EXIT
  trap '((BASH_SUBSHELL)) || fail "$BASH_COMMAND in ${FUNCNAME[*]}"' ERR
  for name in "$@"; do
    step "${name//_/ }"
    "$name"
  done
  step passed
}
