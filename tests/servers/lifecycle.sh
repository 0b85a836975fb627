#!/usr/bin/env bash
# Installs, uses, upgrades and removes a cluster of three servers with ufw, from a laptop.
#
#   lifecycle.sh [STEP…]     runs these functions, or all of them. With KEEP=1, the machines keep running afterwards
#
# Tests the debug build $SWARM, or the folder $RELEASE with the settings of its build (RELEASING.md). With a release, one server
# uses the Debian package. MACHINES=tests/servers/machines.sh selects virtual machines instead of containers.
set -Eeuo pipefail
exec </dev/null
top=$(cd "$(dirname "$0")/../.." && pwd)
MACHINES=$(realpath "${MACHINES:-$top/tests/servers/containers.sh}")
SWARM=$(realpath -m "${SWARM:-$top/target/debug/swarm}")
export GROUP=${GROUP:-lifecycle} NET=10.85.0 DIR=${DIR:-/var/tmp/virtual-machines} CPUS=${CPUS:-1}
# shellcheck source=tests/servers/laptop.sh
source "$top/tests/servers/laptop.sh"
servers=(ssh://root@server1 ssh://root@server2 ssh://deploy@server3)

has_version() { prints "^$2$" on "$1" "swarm version --format '{{.Server.Version}}'"; }
all_have() { for i in 1 2 3; do has_version $i "$1" && prints shop visit $i || return; done >/dev/null; }
is_whole() { [ "$(swarm node ls | grep -cE 'Ready .*(Leader|Reachable)')" = 3 ] && prints 2/2 swarm service ls; }
is_unchanged() { fingerprint "$1" | diff "before-$1" -; }
install_package() { on "$1" "curl -so /run/new.deb $SWARM_DOWNLOAD_URL/swarm-$2-linux-amd64.deb && dpkg --install /run/new.deb"; }
# Polls within one login, because frequent logins overload an emulated machine.
wait_for_file() { on "$1" "timeout 600 sh -c 'until [ -e $2 ]; do sleep 0.5; done'"; }
# The server that an upgrade changes first.
first_follower() { swarm node ls --format '{{.Hostname}} {{.ManagerStatus}}' | sed -n 's/^vm\(.\) Reachable/\1/p' | sort | sed -n 1p; }

prepare() {
  machines up 3
  prepare_laptop
  start_certificate_authority
  on 3 'useradd --create-home deploy && cp -r .ssh ~deploy && chown -R deploy ~deploy &&
    echo "deploy ALL=NOPASSWD: ALL" >/etc/sudoers.d/deploy'
  # The first deletion of any rule fills some of ufw's own chains.
  on_all 'ufw allow 22/tcp && ufw allow 9 && ufw --force enable && ufw delete allow 9' >/dev/null
  for i in 1 2 3; do fingerprint $i >before-$i; done
  [ -z "${RELEASE:-}" ] || install_package 2 "$old"
  mkdir -p shop/{image/bin,image/www,files}
  echo text >shop/files/file
  cp "$(command -v busybox)" shop/image/bin
  echo shop >shop/image/www/index.html
  printf 'FROM scratch\nCOPY image /\nCMD ["busybox", "httpd", "-f", "-h", "/www"]\n' >shop/Dockerfile
  cat >shop/compose.yaml <<'END'
services:
  web:
    build: .
    init: true
    volumes: ["./image/www:/www:ro"]
    deploy: { replicas: 2, labels: { swarm.http.host: shop.test } }
  db:
    build: .
    init: true
    volumes: ["data:/data", "./files:/files", /anonymous]
    deploy: { placement: { constraints: [node.hostname == vm3] } }
volumes:
  data:
END
}

installation_needs_consent() {
  refuses 'server1: open the ports 2377/tcp' swarm init "${servers[0]}"
  refuses 'cannot connect to eth9' swarm init --yes --advertise-addr eth9 "${servers[0]}"
  is_unchanged 1
}

# The command on the server outlives its client, and only opens the last port after the uninstall has begun.
interrupted_installation_is_removed() {
  on 1 'cat >/usr/local/bin/ufw && chmod +x /usr/local/bin/ufw' <<'END'
#!/bin/sh
if [ "$*" = 'allow 443/tcp' ]; then
  touch /run/paused
  until pgrep --full 'swarm-setup uninstall'; do sleep 0.2; done
  sleep 5
fi
exec /usr/sbin/ufw "$@"
END
  machines outside setsid -f "$SWARM" init --yes "${servers[0]}"
  wait_for_file 1 /run/paused
  pkill -KILL --full "^$SWARM init"
  prints 'incomplete installation' swarm uninstall "${servers[0]}"
  on 1 rm /usr/local/bin/ufw
  is_unchanged 1
  refuses 'is not installed' swarm uninstall "${servers[0]}"
}

first_server() {
  swarm init --yes "${servers[0]}"
  cp -r config config-of-one-server
  # With the default timeouts, three emulated managers on two processors keep losing their leader.
  [[ $MACHINES == */containers.sh ]] || swarm update --liveness wan
}

closed_port_changes_nothing() {
  on 3 iptables --insert INPUT -p udp --dport 2377 -j DROP
  refuses "server1 cannot reach $NET.3:2377/udp" swarm node add --yes "${servers[2]}"
  on 3 iptables --delete INPUT 1
  is_unchanged 3
}

https() {
  swarm node add --yes --role manager "${servers[@]:1}"
  swarm http acme --email admin@example.com --directory "https://$NET.254:14000/dir" --ca-file pebble.pem
  (cd shop && swarm stack deploy --build)
  for i in 1 2 3; do eventually prints shop visit $i; done
  prints shop_web on 1 docker --context swarm service ls
}

commands_can_be_repeated() {
  swarm init "${servers[0]}"
  swarm node add --role manager "${servers[@]:1}"
  is_whole
  refuses 'has several' swarm leave --force
  time swarm node ls
}

commands_work_without_the_first_server() {
  swarm context create learning --docker "host=${servers[0]}"
  swarm --context learning node ls
  refuses 'output is incomplete' swarm --host "${servers[0]}" exec shop_db busybox sh -c 'echo first; busybox sleep 600' &
  local interrupted=$!
  eventually prints 'sleep 600' swarm exec shop_db busybox ps
  machines power-off 1
  eventually prints 'vm1 .*Down' swarm node ls
  prints Leader swarm --context learning node ls
  prints shop swarm exec -i shop_db busybox cat <shop/image/www/index.html
  swarm cp shop/image/bin/busybox shop_db:/data/file
  swarm cp shop_db:/data/file copy
  cmp copy shop/image/bin/busybox
  machines outside setsid -f "$SWARM" port-forward shop_db 8081:80 &>forward.log
  eventually prints shop get http://127.0.0.1:8081/
  machines outside setsid -f "$SWARM" dashboard --no-open &>dashboard.log
  eventually grep http dashboard.log
  prints shop_db get "$(grep -o 'http.*' dashboard.log)" >/dev/null
  pkill --full "^$SWARM (dashboard|port-forward)"
  (cd shop && swarm stack deploy --build)
  refuses 'lose their quorum' swarm uninstall "${servers[1]}"
  machines boot 1
  wait $interrupted
  eventually is_whole
}

# Sends a file to a node without the checks of the client: upload VERSION FILE
upload() {
  { jq -cn --arg Version "$1" --rawfile List downloads/SHA256SUMS --rawfile Signature downloads/SHA256SUMS.minisig '$ARGS.named'
    cat "$2"; } | on 1 curl -sS --fail-with-body --unix-socket /run/swarm/swarm.sock --data-binary @- http://swarm/swarm/x/nodes/vm3/program
}

invalid_releases_are_refused() {
  publish 0.0.1 false
  refuses 'is older than' swarm upgrade --to 0.0.1
  refuses 'is not newer' upload 0.0.1 downloads/swarm-0.0.1-linux-amd64.tar.gz
  publish "$broken" false
  refuses 'differs from its signed checksum' upload "$broken" downloads/swarm-0.0.1-linux-amd64.tar.gz
  minisign -S -s other.key -m downloads/SHA256SUMS
  refuses 'no valid signature' swarm upgrade
  refuses 'no valid signature' upload "$broken" "downloads/swarm-$broken-linux-amd64.tar.gz"
  refuses 'no valid signature' on 1 "curl -s $SWARM_DOWNLOAD_URL/install.sh | sh -s -- --client"
  all_have "$old"
}

returns_from() {
  publish "$broken" "$1"
  start_load
  refuses "has returned to version $old" swarm upgrade
  check_load
  all_have "$old"
  eventually is_whole
}
crashing_program() { returns_from 'kill -SEGV $$'; }
program_that_never_joins() { returns_from 'systemd-notify --ready; exec sleep infinity'; }

upgrade_under_load() {
  rm -f downloads/swarm-"$broken"-*
  publish "$new"
  start_load
  swarm upgrade &
  local upgrading=$!
  # The upgrade of one node only takes seconds, so the supervisor must pause until the command has arrived.
  on 3 "timeout 600 sh -c 'until pkill -STOP --exact supervisor; do sleep 0.05; done'"
  refuses 'upgrade of this node is in progress' swarm uninstall "${servers[2]}"
  on 3 pkill -CONT --exact supervisor
  wait $upgrading
  check_load
  all_have "$new"
}

undo_under_load() {
  start_load
  swarm upgrade --undo
  check_load
  all_have "$old"
}

# The connected manager is locked, too, so the command must continue with another one.
upgrade_with_autolock() {
  swarm update --autolock >/dev/null
  swarm unlock-key --quiet >unlock.key
  swarm upgrade --to "$new" &
  local upgrading=$!
  unlock_any() { for server in "${servers[@]}"; do swarm --host "$server" unlock <unlock.key && return; done; }
  for _ in 1 2 3; do eventually unlock_any; done
  wait $upgrading
  all_have "$new"
}

# The node boots with a program that cannot start, so only its supervisor can repair it.
power_failure_during_an_upgrade() {
  local node upgrading
  node=$(first_follower)
  publish "$broken" '[ -e /var/lib/started ] || { touch /var/lib/started; sync; touch /run/started; sleep 50; }; exit 1'
  refuses "has returned to version $old" swarm upgrade &
  upgrading=$!
  wait_for_file "$node" /run/started
  machines power-off "$node"
  eventually prints shop visit $((node % 3 + 1))
  machines boot "$node"
  wait $upgrading
  on "$node" rm /var/lib/started
  eventually all_have "$old"
  eventually is_whole
}

uninstall_leaves_only_volumes() {
  swarm exec shop_db busybox touch /files/changed
  for data in shop_data 'shop_db\.' '[0-9a-f]\{64\}'; do refuses "only current copy of .*$data" swarm uninstall "${servers[2]}"; done
  # A worker does not report its cluster, so it could belong to another one.
  swarm node demote vm1
  eventually prints false on 1 "swarm info --format '{{.Swarm.ControlAvailable}}'"
  SWARM_CONFIG=$PWD/config-of-one-server refuses "add --host ${servers[0]}" swarm leave
  on 1 touch /var/lib/swarm/raft.backup
  prints 'Kept /var/lib/swarm/raft.backup' swarm uninstall "${servers[0]}"
  on 1 'rm /var/lib/swarm/raft.backup && rmdir /var/lib/swarm'
  swarm uninstall "${servers[1]}"
  refuses 'last manager' swarm uninstall "${servers[2]}"
  # The first command is interrupted after the node has deleted its identity, and before the engine responds again.
  on 3 pkill -STOP dockerd
  on 3 'swarm uninstall --force &
    timeout 120 sh -c "while [ -e /var/lib/swarm/identity.pem ]; do sleep 0.5; done" && kill -KILL $! && pkill -CONT dockerd'
  prints 'Kept the volume shop_data' swarm uninstall --force "${servers[2]}"
  prints shop_data on 3 docker volume ls
  on 3 'ls /var/lib/swarm/projects/*/content/changed && rm -r /var/lib/swarm/projects && rmdir /var/lib/swarm'
  for i in 1 2 3; do is_unchanged $i; done
}

script_installs_and_joins() {
  local script="curl -s $SWARM_DOWNLOAD_URL/install.sh | sh -s -- --yes --version $new"
  on 1 "$script && swarm init"
  on 2 "export SWARM_JOIN_TOKEN=$(on 1 swarm join-token --quiet worker); $script --join $NET.1:2377"
  refuses 'belongs to another cluster' swarm --context learning node ls
  # The client is older than this cluster, so it must download the program.
  swarm init "${servers[0]}"
  swarm node add --yes "${servers[2]}"
  for i in 1 2 3; do has_version $i "$new"; done
  on 2 swarm uninstall
  is_unchanged 2
}

package_works_with_dpkg_alone() {
  refuses 'already installed without a package' install_package 1 "$new"
  install_package 2 "$old"
  on 2 swarm init >/dev/null
  install_package 2 "$new"
  has_version 2 "$new"
  prints 'still belongs to a cluster' on 2 dpkg --purge swarm-cluster
  install_package 2 "$new"
  eventually prints Leader on 2 swarm node ls
  on 2 swarm uninstall --force
  is_unchanged 2
}

[ $# -gt 0 ] || set -- installation_needs_consent interrupted_installation_is_removed \
  first_server closed_port_changes_nothing https commands_can_be_repeated \
  commands_work_without_the_first_server invalid_releases_are_refused crashing_program program_that_never_joins \
  upgrade_under_load undo_under_load power_failure_during_an_upgrade upgrade_with_autolock \
  uninstall_leaves_only_volumes script_installs_and_joins ${RELEASE:+package_works_with_dpkg_alone}
run_steps prepare "$@"
