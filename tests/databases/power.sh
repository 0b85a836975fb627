#!/usr/bin/env bash
# Cuts the power of the primary's virtual machine three times. No confirmed row may be missing afterwards.
#
# Tests $SWARM (target/release/swarm). Needs python3-psycopg2, and an idle computer: see ../servers/machines.sh.
set -Eeuo pipefail
exec </dev/null
here=$(cd "$(dirname "$0")" && pwd)
MACHINES=$here/../servers/machines.sh
SWARM=$(realpath "${SWARM:-$here/../../target/release/swarm}")
export GROUP=${GROUP:-power} NET=10.85.0 CPUS=${CPUS:-1} WAIT_SECONDS=900
# shellcheck source=tests/servers/laptop.sh
source "$here/../servers/laptop.sh"
# shellcheck source=tests/databases/common.sh
source "$here/common.sh"

roles() { on 1 "swarm service ps --filter desired-state=running --format '{{.Role}} {{.Node}}' shop_db"; }
sql() { PGHOST=$NET.1 machines outside psql --no-align --tuples-only --command "$1"; }
is_complete() { [ "$(sql "select sync_state from pg_stat_replication where state = 'streaming' order by 1" | xargs)" = 'async sync' ]; }
has_rows() { [ "$(wc -l <confirmed)" -ge "$1" ]; }
await_rows() { eventually has_rows $(($(wc -l <confirmed) + 50)); }

# Emulated processors miss the default timeouts all the time. These settings do not change when a commit is confirmed.
extend_timeouts() {
  sed -i 's/ttl: .*/ttl: 180/; s/loop_wait: .*/loop_wait: 10/; s/retry_timeout: .*/retry_timeout: 80/
    s/\(wal_sender_timeout\|wal_receiver_timeout\): .*/\1: 60s/' shop/db/patroni.yml
  sed -i 's/FAILOVER_AFTER: .*/FAILOVER_AFTER: 30\n      ETCD_HEARTBEAT_INTERVAL: 1000\n      ETCD_ELECTION_TIMEOUT: 10000/' \
    shop/db/compose.yaml
}

install_machines() {
  build_image
  machines up 3
  mkdir shop
  (cd shop && "$SWARM" stack add postgres)
  use_base_image shop/db/Dockerfile postgres-test
  extend_timeouts
  # The machines would need minutes to build the image.
  sed -i 's/build: \./image: member\n    ports: ["5432:5432"]/' shop/db/compose.yaml
  echo 'create table rows (key text primary key)' >shop/db/initdb.d/rows.sql
  docker build --quiet --tag member shop/db
  docker save --output member.tar member
  docker image rm member
  strip -o swarm "$SWARM"
  for i in 1 2 3; do machines copy $i swarm shop member.tar /root & done
  wait
  on_all 'docker load --quiet --input member.tar && rm member.tar && ./swarm machine install && sync'
}

start_database() {
  # Emulated processors are slow, and would miss the heartbeats of the default preset.
  on 1 swarm init --advertise-addr "$NET.1" --liveness wan
  for i in 2 3; do on $i swarm join --token "$(on 1 swarm join-token --quiet manager)" "$NET.1:2377"; done
  on 1 'cd shop && swarm stack deploy --detach'
  PGPASSWORD=$(cat shop/db/secrets/password)
  export PGPASSWORD PGUSER=postgres PGDATABASE=app PGCONNECT_TIMEOUT=30
  eventually is_complete
  touch confirmed
  # A writer whose own machine has lost its power would otherwise wait for two hours.
  machines outside sysctl --quiet net.ipv4.tcp_keepalive_time=20
  for i in 1 2 3; do PGHOST=$NET.$i NODE=vm$i machines outside setsid -f /usr/bin/python3 "$here/writer.py"; done
}

power_failure() {
  local primary lost
  await_rows
  eventually prints ^primary roles
  primary=$(roles | sed -n 's/^primary vm//p')
  machines power-off "$primary"
  await_rows
  machines boot "$primary"
  eventually is_complete
  lost=$(count_lost_rows_of confirmed)
  echo "vm$primary: $lost of $(wc -l <confirmed.keys) rows lost"
  [ "$lost" = 0 ]
}

run_steps install_machines start_database power_failure power_failure power_failure
