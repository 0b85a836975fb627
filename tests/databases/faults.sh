# shellcheck shell=bash
# The faults of run.sh. Each concerns the node TARGET, and has ended when its function returns.

FAULTS=(crash crash crash crash partition partition partition partition cut_from_standby freeze_member freeze_patroni
  freeze_machine kill_member kill_postgres reboot_machine reboot_machine update replace_machine full_disk)

# The database must accept writes while the fault lasts.
await_writes() {
  wait_for has_new_row "$(date +%s.%N)"
  sleep $((RANDOM % 4))
}

crash() {
  cut_power "$TARGET"
  await_writes
  power_on "$TARGET"
}

partition() {
  unplug "$TARGET"
  await_writes
  plug "$TARGET"
}

# Only the path between two nodes is broken. The members decide whether writes continue.
cut_from_standby() {
  on "$TARGET" nft "add table ip fault; add chain ip fault in { type filter hook input priority -10; }
    add rule ip fault in ip saddr 10.77.0.$ADMIN drop"
  sleep $((5 + RANDOM % 8))
  on "$TARGET" nft delete table ip fault
}

freeze_member() {
  local container
  container=$(container_of_member)
  docker pause "$container"
  await_writes
  docker unpause "$container" || true # Swarm may have replaced it
}

freeze_patroni() {
  on "$TARGET" pkill -STOP --full bin/patroni
  sleep $((5 + RANDOM % 8))
  on "$TARGET" pkill -CONT --full bin/patroni
}

freeze_machine() {
  on "$TARGET" sh -c 'kill -STOP -1'
  await_writes
  on "$TARGET" sh -c 'kill -CONT -1'
}

kill_member() { docker kill "$(container_of_member)"; }
kill_postgres() { on "$TARGET" pkill -KILL --exact postgres; }

# The order is that of systemd.
reboot_machine() {
  end_process "$TARGET" TERM 'swarm daemon'
  end_process "$TARGET" TERM dockerd
  power_off "$TARGET"
  power_on "$TARGET"
}

update() { swarm service update --quiet --force shop_db; }

replace_machine() {
  power_off "$TARGET"
  await_writes
  remove_node "$TARGET"
  swarm volume release shop_db-data
  install_again "$TARGET"
}

full_disk() {
  fallocate --length 3G "$ROOT/$TARGET/disk/filler" 2>/dev/null || true
  cat /dev/zero >>"$ROOT/$TARGET/disk/filler" 2>/dev/null || true
  # The next file of the log finds no space.
  sql 'select pg_switch_wal()' || true
  sleep 10
  await_writes
  rm "$ROOT/$TARGET/disk/filler"
}
