# shellcheck shell=bash disable=SC2046 # lists of numbers
# Three managers with separate engines, the database of `swarm stack add postgres`, and a writer on each node.
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
SWARM_BIN=$(realpath "${SWARM:-$here/../../target/debug/swarm}")
PREFIX=${PREFIX:-databases} NODES=3 MANAGERS=3 TARGET=1 ADMIN=${ADMIN:-1}
ROOT=/var/tmp/$PREFIX
# shellcheck source=tests/search/src/table/machines.sh
source "$here/../search/src/table/machines.sh"
# shellcheck source=tests/databases/common.sh
source "$here/common.sh"
set -o pipefail

# The other machines can still refer to the previous mount, so each mount needs a new device.
mount_disk() {
  local device
  device=$(flock "$ROOT" losetup --find --show "$ROOT/$1/disk.ext4")
  mount "$device" "$ROOT/$1/disk"
  losetup --detach "$device" # takes effect when the mount ends
}

# Unlike `power_off`, this also loses all data that the programs have not synchronized.
cut_power() {
  unplug "$1"
  on "$1" sh -c 'kill -STOP -1'
  # EXT4_IOC_SHUTDOWN with the flag NOLOGFLUSH, with which the tests of the kernel simulate a power failure.
  python3 -c 'import fcntl, os, struct, sys; fcntl.ioctl(os.open(sys.argv[1], 0), 0x8004587D, struct.pack("I", 2))' "$ROOT/$1/disk"
  power_off "$1"
  umount --lazy "$ROOT/$1/disk"
  mount_disk "$1"
}

install_machine() {
  mkdir -p "$ROOT/$1/disk"
  rm -f "$ROOT/$1/disk.ext4"
  mkfs.ext4 -q -m 0 "$ROOT/$1/disk.ext4" 3G
  mount_disk "$1"
  mkdir -p "$ROOT/$1"/disk/srv/backups
  power_on "$1"
  on "$1" docker load --quiet <"$ROOT/image.tar"
  sync --file-system "$ROOT/$1/disk"
}

create_machines() {
  build_image
  mkdir -p "$ROOT"/{rows,shop}
  command docker save postgres-test >"$ROOT/image.tar"
  # The tests continue with this program while it is rebuilt.
  strip -o "$ROOT/swarm" "$SWARM_BIN"
  cp /bin/true "$ROOT/program"
  SWARM_BIN=$ROOT/swarm create_cluster >/dev/null
}

remove_machines() {
  remove_cluster
  rm -rf --one-file-system "$ROOT"
}

write_project() {
  cp "$here/writer.py" "$ROOT/rows"
  swarm stack add postgres
  use_base_image db/Dockerfile postgres-test
  cat >>compose.yaml <<END
services:
  writer:
    image: postgres-test
    working_dir: /rows
    entrypoint: [python3, writer.py]
    init: true
    environment: {PGHOST: db, PGUSER: postgres, PGDATABASE: app, NODE: "{{.Node.Hostname}}"}
    secrets: [{source: db-password, target: "env:PGPASSWORD"}]
    volumes: ["$ROOT/rows:/rows"]
    stop_signal: SIGKILL
    deploy: {mode: global}
END
  echo 'create table rows (key text primary key)' >db/initdb.d/rows.sql
}

deploy() {
  on "$ADMIN" timeout 600 swarm stack deploy --yes --build
  wait_for is_complete
}

sql() { swarm exec shop_db psql --username postgres --no-align --tuples-only --command "$1" app 2>/dev/null; }
roles() { swarm service ps --filter desired-state=running --format '{{.Role}} {{.Node}}' "${1:-shop_db}"; }
node_with() { roles "${@:2}" | sed -n "s/^$1 n//p" | head -n 1 | grep .; }
timeline() { sql 'select substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)' | sed 's/^/0x/'; }

# Asks PostgreSQL in addition to Swarm.
is_complete() {
  [ "$(roles | cut -d ' ' -f 1 | sort | xargs)" = 'primary standby standby' ] &&
    [ "$(sql "select sync_state from pg_stat_replication where state = 'streaming' and replay_lsn is not null order by 1" | xargs)" = 'async sync' ] &&
    [ "$(swarm node ls --format '{{.Status}}' | xargs)" = 'Ready Ready Ready' ]
}

# has_new_row TIME: a writer on a node other than the target has written after this time.
has_new_row() {
  tail -n 50 "$ROOT/rows/confirmed" | awk -v time="$1" -v node="n$TARGET" '$1 > time + 1 && $3 != node { found = 1 } END { exit !found }'
}

# longest_pause TIME: the longest time without a row of the writers on the other nodes.
longest_pause() {
  awk -v last="$1" -v node="n$TARGET" '$1 > last && $3 != node { if ($1 - last > max) max = $1 - last; last = $1 } END { printf "%.1f\n", max }' \
    "$ROOT/rows/confirmed"
}

count_lost_rows() { count_lost_rows_of "$ROOT/rows/confirmed"; }

select_target() {
  TARGET=$1
  ADMIN=$((TARGET % NODES + 1))
}

container_of_member() { docker ps --quiet --filter name=shop_db; }
is_down() { swarm node ls | grep -i "n$1 .*down"; }

remove_node() {
  wait_for is_down "$1"
  wait_for swarm node demote "n$1"
  wait_for swarm node rm --force "n$1"
}

install_again() {
  umount --lazy "$ROOT/$1/disk"
  install_machine "$1" >/dev/null
  on "$1" swarm join --token "$(swarm join-token -q manager)" "10.77.0.$ADMIN:2377" >/dev/null
}
