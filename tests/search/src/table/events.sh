# shellcheck shell=bash disable=SC2046 # lists of numbers and IDs
# The functions that deploy the kinds, and that carry out the events of `events.rs`. They use those of `machines.sh`.

deploy() { swarm stack deploy --yes "$@"; }
set_variable() { sed -i "/^$1=/d" .env && echo "$1=$2" >>.env; }
set_version() { echo "$1" | tee version files/version >built/version && set_variable VERSION "$1"; }
set_availability() { for node in "${@:2}"; do swarm node update --availability "$1" "n$node"; done; }
is_down() { swarm node ls | grep -i "n$1 .*down"; }
servers() { docker ps --format '{{.ID}} {{.Names}}' | awk '/ table_/ && !/_job/ { print $1 }'; }
has_no_servers() { [ -z "$(servers)" ]; }
containers_with_data() { docker ps -q --filter volume=/data; }

# Starts all kinds on the target.
deploy_kinds() {
  mkdir files built
  printf 'FROM app\nCOPY version /version\n' >built/Dockerfile
  printf '%s\n' "TARGET=n$TARGET" PORTS=80 REPLICAS=1 ROLLOUT=1 >.env
  echo first >secret
  set_version 1
  swarm volume target keygen "$ROOT/key"
  swarm volume target create default --key-file "$ROOT/key" --node "n$ADMIN" --folder /srv/backups
  set_availability pause $(other_nodes)
  deploy --detach --build
  swarm service create --detach --name table_process --runtime process --env VERSION=1 --publish "$1:9000" \
    sh -c "LISTEN=\$SWARM_TASK_ADDRESS:9000 exec sh $ROOT/program"
}

# Lets tasks run on the other nodes, and begins the rollouts.
spread_kinds() {
  set_availability active $(other_nodes)
  set_variable REPLICAS 3
  set_variable ROLLOUT 2
  deploy --detach
}

is_led_as_at_first() { swarm node ls | grep 'n1 .*Leader'; }

show_state() {
  swarm node ls
  swarm stack ps --no-trunc table
  swarm volume ls
  swarm doctor
}

# Docker 20.10 can hang if containers stop together. A container can also end with its group, or because it is idle.
each_server() { for id in $(servers); do docker "$@" "$id" || true; done; }

pause_containers() {
  each_server pause
  sleep 5
  each_server unpause
}

# The containers of four kinds keep their state `running`, but no longer respond.
silence_servers() {
  docker pause $(docker ps -q --filter name=table_port --filter name=table_named)
  for id in $(docker ps -q --filter name=table_route --filter name=table_pinned); do
    docker kill --signal STOP "$id"
    docker exec "$id" sh -c 'kill -KILL -1'
  done
}

# drop_between_workers [MATCH]: the target drops packets from the last node for more than a minute.
drop_between_workers() {
  on "$TARGET" nft "add table ip fault; add chain ip fault in { type filter hook input priority -10; }
    add rule ip fault in ip saddr 10.77.0.$NODES ${1:-} drop"
  sleep 60
  (swarm doctor || true) | grep -E "^ERROR: node n($TARGET|$NODES)"
  sleep 15
  on "$TARGET" nft delete table ip fault
}

drop_large_packets() { drop_between_workers 'meta l4proto tcp meta length > 1000'; }

# The switch silently drops the packets of the target above the MTU of a VPN. The probes between nodes send large messages.
lower_path_mtu() {
  for node in $(all_nodes); do on "$node" ip link set eth0 gso_max_segs 1; done
  ip -n "$PREFIX-switch" link set "port$TARGET" mtu 1280
  sleep 60
  if (swarm doctor || true) | grep -E '^(ERROR|WARNING): node'; then return 1; fi
}

restart_engine() {
  end_process "$TARGET" "$1" dockerd
  start_engine "$TARGET"
}

# Without containerd, the engine still answers pings.
hang_engine() {
  on "$TARGET" pkill -STOP -x containerd
  sleep 60
  on "$TARGET" pkill -CONT -x containerd
}

restart_daemon() {
  end_process "$TARGET" "$1" 'swarm daemon'
  start_daemon "$TARGET"
}

# The order is that of systemd.
reboot_cleanly() {
  end_process "$TARGET" TERM 'swarm daemon'
  end_process "$TARGET" TERM dockerd
  on "$TARGET" pkill -TERM -f "^sh $ROOT/program"
  sleep 1
  fail_power "$TARGET"
}

fail_power() {
  at_once power_off "$@"
  sleep 3
  at_once power_on "$@"
}

# interrupt NODE SECONDS
interrupt() {
  unplug "$1"
  sleep "$2"
  plug "$1"
}

freeze() {
  on "$TARGET" sh -c 'kill -STOP -1'
  interrupt "$TARGET" 15
  on "$TARGET" sh -c 'kill -CONT -1'
}

lose_quorum() {
  at_once unplug $(other_nodes)
  sleep 5
  each_server kill
}

fill_disk() { fallocate -l $(($(df -BM --output=avail "$ROOT/$1/disk" | tr -dc 0-9) - 80))M "$ROOT/$1/disk/filler"; }
reports_full_disks() { [ "$(swarm doctor | grep -c 'nearly full')" -ge "$NODES" ]; }

crash_with_full_disks() {
  at_once fill_disk $(all_nodes)
  wait_for reports_full_disks
  each_server kill
}

prune() { on "$1" docker system prune --force; }

start_foreign_writers() {
  for id in $(containers_with_data); do
    docker create --name "foreign-$id" --network none --stop-timeout 0 --volumes-from "$id" app sleep 9999
    # The daemon must not start the next task between these two commands, because it cannot prevent a later writer.
    on "$TARGET" pkill -STOP --oldest --full '^swarm daemon'
    docker kill "$id"
    docker start "foreign-$id"
    on "$TARGET" pkill -CONT --oldest --full '^swarm daemon'
  done
}

reports_late_writer() { swarm doctor | grep 'docker stop late'; }
# Swarm cannot prevent this container. It uses another path, so that it does not count as a second writer of the rows.
start_late_writer() {
  docker run --detach --name late --network none --volume named:/late app sleep 9999
  wait_for reports_late_writer
  docker rm --force late
}

crash_next_to_backup_tools() {
  tar -C "$ROOT/image" -c bin | docker import - tool
  for id in $(containers_with_data); do
    docker run --detach --network none --volumes-from "$id" tool sleep 9999
    docker kill "$id"
  done
}

join_without_state() {
  end_process "$TARGET" TERM 'swarm daemon'
  rm -r "$ROOT/$TARGET/disk/swarm"
  start_daemon "$TARGET"
  join "$TARGET"
  wait_for is_down "$TARGET"
}

drain() {
  set_availability drain "$TARGET"
  wait_for has_no_servers
  set_availability active "$TARGET"
}

VOLUMES='named shared copy backup both primary'
move_volumes() { for name in $VOLUMES; do wait_for swarm volume move "$name" --to n3; done; }

release_volumes() {
  power_off "$TARGET"
  wait_for is_down "$TARGET"
  for name in $VOLUMES; do swarm volume release --node-is-off "$name"; done
  sleep 5
  power_on "$TARGET"
}

scale_to_zero_and_back() {
  sed 's/replicas: 1/replicas: 0/' compose.yaml >zero.yaml
  deploy -c zero.yaml
  deploy_new_version -c zero.yaml
  deploy
}

deploy_new_version() {
  set_version $(($(cat version) + 1))
  deploy --build "$@"
}

deploy_through_another_manager() {
  ADMIN=3 deploy_new_version
  deploy
}

roll_back() {
  deploy_new_version
  swarm stack rollback table
  set_version $(($(cat version) - 1))
}

# Prints the Compose file with a sed expression applied to all kinds, except for the waiting rollouts.
changed_kinds() { sed "/^  \(canary\|blue-green\):/! { s/environment: {/labels: {bad: 'yes'}, &/; $1; }" compose.yaml; }
containers_by_version() {
  for node in $(all_nodes); do on "$node" docker ps --format '{{.Names}} bad={{.Label "bad"}}'; done | sort
}
old_servers() { containers_by_version | grep 'bad=$' | grep -v '_job\|_idle'; }
job_tasks() { swarm stack ps --quiet --filter name=table_migration table || true; }
deployment_state() { swarm stack history --format '{{.Number}} {{.State}}' table && old_servers && job_tasks; }

# deploy_bad_version [COMMAND…]: deploys bad.yaml, which must fail. Its result must still be true after five minutes, even
# if the command has removed the cause (G18). The user then follows the advice.
deploy_bad_version() {
  local code=0 before
  deploy
  deploy -c bad.yaml || code=$?
  [ "$code" = 1 ] || [ "$code" = 2 ]
  "$@"
  sleep 15 # tasks that were already stopping
  before=$(deployment_state)
  sleep 285
  diff <(echo "$before") <(deployment_state)
  if [ "$code" = 1 ]; then swarm stack rollback table; fi
  [ "$(containers_by_version | grep -v _job | grep -c bad=yes)" = 0 ]
}

deploy_fault() {
  changed_kinds "s/environment: {/&FAULT: $1, /" >bad.yaml
  deploy_bad_version
}

deploy_wrong_target() {
  changed_kinds "s/:80'/:90'/; s/swarm.http.host:/swarm.http.port: '90', &/" >bad.yaml
  deploy_bad_version
}

add_missing_image() { on "$1" docker tag app missing; }
deploy_missing_image() {
  changed_kinds 's/image: [a-z]*/image: missing/; s/build: built//' >bad.yaml
  deploy_bad_version at_once add_missing_image $(all_nodes)
}

repair_migration() { on "$1" mkdir -p /srv/repaired; }
deploy_failing_migration() {
  changed_kinds '/depends_on/!s/environment: {/depends_on: {}, &/; s/depends_on: {/&migration: {condition: service_completed_successfully}, /' |
    sed "/^services:/a\\  migration: {image: app, command: busybox ls /srv/repaired, volumes: ['/srv:/srv:ro']}" >bad.yaml
  deploy_bad_version at_once repair_migration $(all_nodes)
}

# Docker's client writes back what it has understood of a service. Only a label changes, so no task may be replaced.
# It refuses services with another runtime.
update_with_docker() {
  for name in $(swarm service ls --format '{{.Name}}' | grep -v 'canary\|blue-green\|process'); do
    on "$ADMIN" docker --host unix:///run/swarm/swarm.sock service update --detach --label-add seen=yes "$name"
  done
}

rotate_secret() {
  echo second >secret
  swarm secret rotate table_key secret
}

# The copy has other ports and no route, so that only its volumes can be the reason for a refusal.
rename_project() {
  sed 's/^name: table/name: renamed/; s/${PORTS}/81/; s/table.test/renamed.test/' compose.yaml >renamed.yaml
  ! deploy --detach -c renamed.yaml || sleep 30
}
