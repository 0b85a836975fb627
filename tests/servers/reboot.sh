#!/usr/bin/env bash
# Reboots three virtual Debian servers with `swarm node reboot`, while clients that only know the entry address use a service
# with two replicas. No request may fail.
#
# Tests $SWARM (target/release/swarm). machines.sh lists the requirements and further settings. With KEEP=1, the machines
# keep running afterwards: use `machines.sh ssh 1` and `machines.sh down`.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
SWARM=${SWARM:-${CARGO_TARGET_DIR:-$here/../../target}/release/swarm}
export NET=${NET:-10.85.0} CPUS=${CPUS:-1} MEMORY=${MEMORY:-1024}
ENTRY=$NET.100 CLIENTS=2 WAIT_SECONDS_MAX=600

machines() { "$here/machines.sh" "$@"; }
on() { machines ssh "$@" </dev/null; }
step() { printf '\n=== %s (after %d s)\n' "$1" "$SECONDS"; }
get() { machines outside curl --silent --show-error --fail --max-time 30 --header "Host: $1.test" "http://$ENTRY/${2:-}"; }
boot_ids() { for machine in 1 2 3; do on "$machine" cat /proc/sys/kernel/random/boot_id; done; }
db_node() { on 1 "swarm service ps --filter desired-state=running --format '{{.Node}}' app_db"; }

fail() {
  echo "FAILED: $*" >&2
  on 2 'swarm doctor; swarm entry; swarm node ls; swarm stack ps app' >&2 || true
  exit 1
}

eventually() {
  local end=$((SECONDS + WAIT_SECONDS_MAX))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || fail "$*"
    sleep 2
  done
}

install_swarm() {
  machines copy "$1" "$folder"/{swarm,compose.yaml} /root
  on "$1" 'mkdir -p image/{bin,www} && cp /bin/busybox image/bin && chroot image /bin/busybox --install -s /bin &&
    echo web >image/www/index.html && tar -C image -c . | docker import - busybox:local && ./swarm machine install'
}

client() {
  while [ -e "$folder/load" ]; do
    echo "$(get web 2>&1) after $SECONDS s" >>"$folder/responses"
    sleep 0.2
  done
}

folder=$(mktemp -d)
trap 'rm -rf "$folder"; [ -n "${KEEP:-}" ] || machines down' EXIT
strip -o "$folder/swarm" "$SWARM"
cat >"$folder/compose.yaml" <<'END'
name: app
services:
  web:
    image: busybox:local
    init: true
    command: [httpd, -f, -h, /www]
    deploy:
      replicas: 2
      labels: { swarm.http.host: web.test, swarm.http.port: "80", swarm.http.tls: "off" }
  db:
    image: busybox:local
    init: true
    command: [sh, -c, "[ -e /data/id ] || cat /proc/sys/kernel/random/uuid >/data/id; exec httpd -f -h /data"]
    volumes: ["data:/data"]
    deploy:
      labels: { swarm.http.host: db.test, swarm.http.port: "80", swarm.http.tls: "off" }
volumes:
  data:
END

step 'installation'
machines up 3
installations=()
for machine in 1 2 3; do
  install_swarm "$machine" &
  installations+=($!)
done
for installation in "${installations[@]}"; do wait "$installation"; done
# Emulated processors are slow, and would miss the heartbeats of the default preset.
on 1 swarm init --advertise-addr "$NET.1" --liveness wan
token=$(on 1 swarm join-token --quiet manager)
for machine in 2 3; do on "$machine" swarm join --token "$token" "$NET.1:2377"; done
on 1 swarm stack deploy
eventually on 1 swarm entry --address "$ENTRY"
eventually get web
eventually get db id
eventually on 1 swarm doctor
data="$(get db id) on $(db_node)" boots=$(boot_ids)

step 'reboots under load'
touch "$folder/load"
for _ in $(seq $CLIENTS); do client & done
# The command ends with its own machine, which reboots last. Another manager shows the rest.
on 1 swarm node reboot --all || true
on 2 swarm node reboot || fail 'the reboot has not finished'
rm "$folder/load"
wait

step 'results'
echo "$(wc -l <"$folder/responses") requests"
! grep --invert-match '^web after' "$folder/responses" || fail 'requests have failed'
! grep --line-regexp --fixed-strings "$boots" <<<"$(boot_ids)" || fail 'a machine has not rebooted'
[ "$(get db id) on $(db_node)" = "$data" ] || fail 'the data has changed or moved'
[ "$(on 1 "swarm node ls --format '{{.Availability}}'" | xargs)" = 'Active Active Active' ] || fail 'a node is not active'
eventually on 1 swarm doctor

printf '\n=== passed in %d s\n' "$SECONDS"
