#!/usr/bin/env bash
# Attacks G19 with the database of `swarm stack add postgres`. Needs root. See README.md.
#
#   run.sh [STEP…]    creates the cluster, runs these steps or all of them, and removes the cluster
#
# With KEEP=1, the cluster stays, and the next call continues with it. COUNT and SEED select the random faults.
set -Eeuo pipefail
exec </dev/null
# shellcheck source=tests/databases/cluster.sh
source "$(dirname "$0")/cluster.sh"
# shellcheck source=tests/databases/faults.sh
source "$here/faults.sh"

# inject FAULT NODE
inject() {
  local began
  select_target "$2"
  began=$(date +%s.%N)
  "$1" >/dev/null
  wait_for has_new_row "$(date +%s.%N)"
  wait_for is_complete || wait_for is_complete # a member may first have to notice that it is stuck
  lost=$(count_lost_rows)
  echo "$1 n$2: pause $(longest_pause "$began") s, $lost of $(wc -l <"$ROOT/rows/confirmed.keys") rows lost"
}

random_faults() {
  local number node
  RANDOM=${SEED:-1}
  for number in $(seq "${COUNT:-100}"); do
    if ((RANDOM % 3)); then node=$(node_with primary); else node=$((RANDOM % NODES + 1)); fi
    printf '%s (%s s). ' "$number" "$SECONDS"
    inject "${FAULTS[RANDOM % ${#FAULTS[@]}]}" "$node"
    [ "$lost" = 0 ]
  done
}

configure() { swarm exec shop_db patronictl edit-config --force "$@" >/dev/null; }

# The control: the same checks must find lost rows.
asynchronous() {
  configure --set synchronous_mode=false
  sleep 5
  select_target "$(node_with primary)"
  unplug "$TARGET"
  wait_for has_new_row "$(date +%s.%N)"
  plug "$TARGET"
  wait_for configure --set synchronous_mode=true
  wait_for is_complete
  lost=$(count_lost_rows)
  echo "$lost rows lost"
  [ "$lost" -gt 0 ]
  : >"$ROOT/rows/confirmed"
}

leader() { swarm node ls | sed -n 's/.* n\([0-9]\) .*Leader.*/\1/p' | grep .; }

demote_others() {
  local node
  for node in $(other_nodes); do ADMIN=$TARGET swarm node demote "n$node"; done
}

promote_others() {
  local node
  for node in $(other_nodes); do ADMIN=$TARGET wait_for swarm node promote "n$node"; done
}

has_all_managers() { [ "$(swarm node ls | grep -cE 'Leader|Reachable')" = "$NODES" ]; }

# Patroni only hands the role to the synchronous standby, so the leader of the managers moves instead. Restarts cannot
# move it to every node, because a leader that stops prefers the same successor each time.
lead_from_primary() {
  select_target "$(node_with primary)"
  [ "$(leader)" != "$TARGET" ] || return 0
  demote_others
  promote_others
  wait_for has_all_managers
  wait_for is_complete
  [ "$(leader)" = "$TARGET" ]
}

failover_time() {
  for _ in 1 2 3 4 5; do
    lead_from_primary
    inject crash "$(leader)"
    [ "$lost" = 0 ]
  done
}

failover_time_of_plain_patroni() {
  swarm service update --quiet --env-add FAILOVER_AFTER=0 shop_db
  failover_time
  swarm service update --quiet --env-add FAILOVER_AFTER=3 shop_db
}

# The writers must follow the role although no manager reports it.
without_managers() {
  select_target "$(node_with primary)"
  demote_others
  sleep 5
  local began=$EPOCHREALTIME
  power_off "$TARGET"
  wait_for has_new_row "$began"
  echo "pause $(longest_pause "$began") s"
  power_on "$TARGET"
  promote_others
  wait_for is_complete
  [ "$(count_lost_rows)" = 0 ]
}

# Outside of G19: only the disks have the rows.
power_failure_of_all_machines() {
  local node
  for _ in 1 2 3; do
    for node in $(all_nodes); do on "$node" sh -c 'kill -STOP -1'; done
    at_once cut_power 1 2 3
    at_once power_on 1 2 3
    inject true 1
    [ "$lost" = 0 ]
  done
}

full_disk_of_primary() {
  for _ in 1 2 3 4 5; do
    inject full_disk "$(node_with primary)"
    [ "$lost" = 0 ]
  done
}

processor_load() {
  local before
  before=$(timeline)
  swarm service create --quiet --name load --replicas 8 --stop-signal KILL --entrypoint sh postgres-test -c 'while :; do :; done'
  sleep 120
  swarm service rm load
  [ "$(timeline)" = "$before" ]
}

update_moves_the_role_once() {
  local before
  before=$(timeline)
  inject update 1
  (($(timeline) == before + 1 && lost == 0))
}

logs_contain() { swarm service logs --tail 5 shop_db 2>&1 | grep -c "$1"; }

changed_secrets() {
  cp db/secrets/member-key "$ROOT/member-key"
  echo other >db/secrets/member-key
  swarm stack deploy --yes --detach
  wait_for logs_contain 'member-key has changed'
  cp "$ROOT/member-key" db/secrets
  echo "new 'password" >db/secrets/password
  deploy
  inject true 1
}

# A fourth member must not count in later elections.
fourth_member() {
  install_machine 4
  on 4 swarm join --token "$(swarm join-token -q worker)" "10.77.0.$ADMIN:2377"
  swarm service scale --detach shop_db=4
  wait_for logs_contain 'is none of them'
  swarm service scale shop_db=3
  wait_for swarm volume rm shop_db-data --node n4
  power_off 4
  umount --lazy "$ROOT/4/disk"
  wait_for is_down 4
  swarm node rm --force n4
  inject crash "$(node_with primary)"
}

advises() { { swarm doctor || true; } | grep -c "swarm volume $1 shop_db-data --node n$TARGET"; }
has_no_primary() { ! node_with primary; }

# The member of a drained node is replaced, while the others keep their data.
retire_a_node() {
  select_target "$(node_with primary)"
  swarm node update --availability drain "n$TARGET"
  wait_for swarm volume release shop_db-data
  swarm node update --availability active "n$TARGET"
  wait_for advises rm
  wait_for swarm volume rm shop_db-data --node "n$TARGET"
  inject true 1
  [ "$lost" = 0 ]
}

# The user gives up the only two members that have the last rows, and their machines return.
release_too_early() {
  local node
  select_target 3
  for node in 2 3; do swarm node demote "n$node"; done
  on 1 pkill -STOP --full 'bin/patroni|postgres'
  wait_for has_new_row "$(date +%s.%N)"
  sleep 10
  at_once cut_power 2 3
  on 1 pkill -KILL --full 'bin/patroni|postgres'
  for node in 2 3; do wait_for is_down "$node"; done
  wait_for has_no_primary
  swarm volume release shop_db-data --node-is-off
  at_once power_on 2 3
  for TARGET in 2 3; do wait_for advises recover; done
  for node in 2 3; do swarm volume recover shop_db-data --node "n$node"; done
  for node in 2 3; do wait_for swarm node promote "n$node"; done
  inject true 1
  [ "$lost" = 0 ]
}

# Needs the step `restore`.
restore_without_a_member() {
  select_target 3
  power_off 3
  wait_for is_down 3
  swarm volume restore shop_db-data --key-file "$ROOT/key" --node-is-off
  : >"$ROOT/rows/confirmed"
  power_on 3
  wait_for advises rm
  swarm volume recover shop_db-data --node n3 && return 1
  swarm volume rm shop_db-data --node n3
  inject true 1
}

restore() {
  swarm volume target keygen "$ROOT/key"
  swarm volume target create default --key-file "$ROOT/key" --node n1 --folder /srv/backups
  sql 'create role reader; create table saved as select 1; alter table saved owner to reader'
  swarm volume backup shop_db-data
  sql 'drop table saved'
  swarm volume restore shop_db-data --key-file "$ROOT/key"
  wait_for is_complete
  [ "$(sql 'select * from saved')" = 1 ]
  : >"$ROOT/rows/confirmed"
  inject crash "$(node_with primary)"
  [ "$lost" = 0 ]
}

# Outside of G19: the remaining member continues after the user has given up the others.
lose_two() {
  local node
  select_target 3
  for node in 2 3; do swarm node demote "n$node"; done
  at_once power_off 2 3
  for node in 2 3; do remove_node "$node"; done
  wait_for has_no_primary
  swarm volume release shop_db-data && return 1
  swarm volume release shop_db-data --node-is-off
  for node in 2 3; do install_again "$node"; done
  wait_for is_complete
  echo "$(count_lost_rows) of $(wc -l <"$ROOT/rows/confirmed.keys") rows lost"
  : >"$ROOT/rows/confirmed"
}

pgbench() {
  local host clients
  swarm service create --quiet --name single --network shop_default --env POSTGRES_DB=app \
    --secret source=shop_db-password,target=env:POSTGRES_PASSWORD --mount source=single,target=/var/lib/postgresql/data postgres-test
  for host in single db; do
    wait_for swarm exec shop_writer pgbench --host "$host" --initialize --scale 8
    for clients in 1 8; do
      echo "$host, $clients clients: $(swarm exec shop_writer pgbench --host "$host" --client "$clients" --time 10 2>/dev/null | grep '^tps')"
    done
  done
  swarm service rm single
  swarm exec shop_writer pgbench --initialize --init-steps d
}

redis() { swarm exec cache_client redis-cli -h redis "$@" 2>/dev/null; }
has_three_members() { [ "$(roles cache_redis | cut -d ' ' -f 1 | sort | xargs)" = 'primary standby standby' ]; }
knows_all() { [ "$(redis -p 26379 sentinel master cache | grep -A 1 -E '^num-(slaves|other-sentinels)' | grep -cx 2)" = 2 ]; }
counts() { [[ $(redis incr visits) =~ ^[0-9]+$ ]]; }

redis_with_sentinel() {
  swarm stack deploy --yes --compose-file "$here/redis.yaml" cache
  wait_for knows_all
  redis set key value
  [ "$(redis wait 2 5000)" = 2 ]
  select_target "$(node_with primary cache_redis)"
  local began=$SECONDS
  power_off "$TARGET"
  wait_for counts
  echo "Redis accepts writes after $((SECONDS - began)) s."
  [ "$(redis get key)" = value ]
  power_on "$TARGET"
  wait_for has_three_members
  swarm stack rm cache
  wait_for is_complete
}

steps=("$@")
[ $# -gt 0 ] || steps=(update_moves_the_role_once failover_time failover_time_of_plain_patroni without_managers processor_load
  power_failure_of_all_machines full_disk_of_primary random_faults asynchronous pgbench
  redis_with_sentinel changed_secrets fourth_member retire_a_node release_too_early restore
  restore_without_a_member lose_two)

# The logs are removed together with the machines.
print_state() {
  tail -n 40 "$ROOT"/*/daemon.log || true
  pgrep --list-full --full '^swarm daemon' || true
  swarm service ps --no-trunc shop_db
  swarm doctor
}

trap '((BASH_SUBSHELL)) || { echo "FAILED: $BASH_COMMAND in ${FUNCNAME[*]}"; print_state; }' ERR
[ -n "${KEEP:-}" ] || trap remove_machines EXIT
[ -d "$ROOT" ] || create_machines
cd "$ROOT/shop"
if [ ! -e compose.yaml ]; then
  write_project
  deploy
fi
for name in "${steps[@]}"; do
  printf '\n=== %s (after %d s)\n' "${name//_/ }" "$SECONDS"
  "$name"
done
printf '\n=== passed in %d s\n' "$SECONDS"
