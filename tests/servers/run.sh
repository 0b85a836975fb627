#!/usr/bin/env bash
# Installs Swarm on two virtual Debian servers with a firewall, and checks what containers cannot show.
#
#   tests/servers/run.sh [ufw|firewalld]
#
# Tests $SWARM (target/release/swarm). machines.sh lists the requirements and further settings. With KEEP=1, the machines
# keep running afterwards: use `machines.sh ssh 1` and `machines.sh down`.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
firewall=${1:-ufw}
SWARM=${SWARM:-${CARGO_TARGET_DIR:-$here/../../target}/release/swarm}
export NET=${NET:-10.85.0}
# Emulated processors are slow: with a debug build, the nodes miss their heartbeats.
export CPUS=${CPUS:-1}
WAIT_SECONDS_MAX=300

machines() { "$here/machines.sh" "$@"; }
on() { machines ssh "$@"; }
step() { printf '\n=== %s (after %d s)\n' "$1" "$SECONDS"; }

on_both() {
  on 1 "$1" </dev/null &
  on 2 "$1" </dev/null
  wait $!
}

fail() {
  echo "FAILED: $*" >&2
  on 1 'swarm doctor; swarm service ls; swarm stack ps app' >&2 || true
  exit 1
}

eventually() {
  local end=$((SECONDS + WAIT_SECONDS_MAX))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < end)) || fail "$*"
    sleep 2
  done
}

case $firewall in
  ufw)
    enable_firewall='systemctl disable --now firewalld; ufw allow 22/tcp && ufw allow 2377 && ufw --force enable'
    reload_firewall='ufw reload' ;;
  firewalld)
    enable_firewall='systemctl enable --now firewalld && firewall-cmd --permanent --add-port={2377/tcp,2377/udp} && firewall-cmd --reload'
    reload_firewall='firewall-cmd --reload' ;;
  *) echo "usage: $0 [ufw|firewalld]" >&2; exit 125 ;;
esac

get() { machines outside curl --silent --fail --max-time "${WAIT:-15}" "$@"; }
port_works() { [ "$(get "http://$NET.$1:8080/")" = web ]; }
route_works() { [ "$(get --header 'Host: web.test' "http://$NET.$1/")" = web ]; }
in_task() { on "$1" "docker exec \$(docker ps --quiet --filter name=app_$2 | head -n 1) $3"; }
names_work() { [ "$(in_task 1 client 'wget -q -T 15 -O- http://db/file http://web/' | xargs)" = 'kept web' ]; }
doctor_says() { grep --fixed-strings "$1" <<<"$(on 1 swarm doctor 2>&1)"; }
all_tasks_run() { [ "$(on 1 "swarm service ls --format '{{.Replicas}}'" | xargs)" = '1/1 1/1 1/1' ]; }
boot_id() { on "$1" cat /proc/sys/kernel/random/boot_id; }
has_booted_again() { local id; id=$(boot_id "$1") && [ "$id" != "$2" ]; }

everything_works() {
  eventually all_tasks_run
  eventually names_work
  for machine in 1 2; do
    eventually port_works "$machine"
    eventually route_works "$machine"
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
    ports: ["8080:80"]
    deploy:
      labels: { swarm.http.host: web.test, swarm.http.tls: "off" }
      placement: { constraints: [node.hostname == vm2] }
      resources: { limits: { memory: 64M, cpus: "0.5", pids: 50 } }
  db:
    image: busybox:local
    init: true
    command: [httpd, -f, -h, /data]
    volumes: ["data:/data"]
  client:
    image: busybox:local
    init: true
    command: [sleep, infinity]
    deploy:
      placement: { constraints: [node.hostname == vm1] }
volumes:
  data:
END

step "installation with $firewall"
machines up 2
for machine in 1 2; do
  machines copy "$machine" "$folder"/* /root
done
on_both "$enable_firewall"
on_both 'mkdir -p image/{bin,www} && cp /bin/busybox image/bin && chroot image /bin/busybox --install -s /bin &&
  echo web >image/www/index.html && tar -C image -c . | docker import - busybox:local && ./swarm machine install'
on 1 swarm init --advertise-addr "$NET.1"
on 1 swarm update --liveness wan
on 2 swarm join --token "$(on 1 swarm join-token --quiet worker)" "$NET.1:2377"

step 'closed ports are reported with the command that opens them'
on 1 swarm stack deploy
for port in 8080 80; do eventually doctor_says "port $port/tcp"; done
! WAIT=3 port_works 1 || fail 'the published port bypasses the firewall'
# shellcheck disable=SC2016
commands=$(doctor_says 'Open it there' | sed 's/.*Open it there with `\([^`]*\)`.*/\1/' | sort -u)
echo "$commands"
on_both "$commands"

step 'names, published ports and routes'
db_node=$(on 1 "swarm service ps --filter desired-state=running --format '{{.Node}}' app_db")
in_task "${db_node#vm}" db "sh -c 'echo kept >/data/file; sync'"
everything_works
address=$(in_task 2 web 'hostname -i')
in_task 1 client 'nslookup tasks.web' | grep --word-regexp "$address" || fail "hostname -i prints $address"

step 'limits'
limits=$(in_task 2 web 'cat /sys/fs/cgroup/{memory,cpu,pids}.max' | xargs)
[ "$limits" = '67108864 50000 100000 50' ] || fail "the limits are $limits"

step 'volume move'
on 1 swarm volume move app_data --to "vm$((3 - ${db_node#vm}))"
everything_works

step 'reload of the firewall'
on_both "$reload_firewall"
everything_works

step 'restart of Swarm'
containers=$(on 2 docker ps --quiet)
on_both 'systemctl restart swarm'
everything_works
[ "$(on 2 docker ps --quiet)" = "$containers" ] || fail 'the restart has replaced tasks'

step 'restart of Docker'
on_both 'systemctl restart docker'
everything_works

step 'reboot'
before=$(boot_id 2)
on 2 systemctl reboot || true # the connection can end first
eventually has_booted_again 2 "$before"
everything_works

step 'power failure'
for machine in 1 2; do machines power-off "$machine"; done
machines boot 1 &
machines boot 2
wait $!
everything_works
eventually on 1 swarm doctor

printf '\n=== passed in %d s\n' "$SECONDS"
