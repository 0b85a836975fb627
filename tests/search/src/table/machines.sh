# shellcheck shell=bash
# The machines of the table. Each has its own network, processes, disk, containerd, Docker Engine and daemon.
#
# ROOT is their folder, PREFIX begins the names of their namespaces, and NODES and MANAGERS are counts. The tasks start on the
# node TARGET, and commands run on the manager ADMIN. The current folder is the project.
set -eu
SWITCH=$PREFIX-switch

on() {
  nsenter -t "$(cat "$ROOT/$1/pid")" -n -m -p -u -i -- env -i -C "$PWD" HOME="$ROOT" PATH="$ROOT/bin:$PATH" "${@:2}"
}
swarm() { on "$ADMIN" timeout 180 swarm "$@"; }
docker() { on "$TARGET" timeout 180 docker "$@"; }
all_nodes() { seq "$NODES"; }
other_nodes() { all_nodes | sed "/^$TARGET$/d"; }

wait_for() {
  local deadline=$((SECONDS + 120))
  until "$@" &>/dev/null; do
    [ $SECONDS -lt $deadline ] || { echo "timed out: $*" && return 1; }
    sleep 0.3
  done
}

# at_once COMMAND NODE…
at_once() {
  local node job jobs=()
  for node in "${@:2}"; do
    "$1" "$node" &
    jobs+=($!)
  done
  for job in "${jobs[@]}"; do wait "$job"; done
}

# launch NODE LOG COMMAND…
launch() { on "$1" setsid -f "${@:3}" </dev/null &>>"$ROOT/$1/$2.log"; }

start_engine() {
  launch "$1" engine dockerd --config-file "$ROOT/engine.json" --data-root "$ROOT/$1/disk/engine" --storage-driver overlay2 \
    --containerd /run/containerd/containerd.sock --cgroup-parent "/$PREFIX-$1"
  wait_for on "$1" docker version
}

# Real machines do not share their processors, so heartbeats get priority over the containers of the other machines.
start_daemon() {
  launch "$1" daemon nice -n -15 swarm daemon --state-dir "$ROOT/$1/disk/swarm"
  wait_for on "$1" swarm info
  # Many kernels first divide the time between sessions. With a higher priority, the daemons would starve the engines.
  on "$1" sh -c 'echo -5 >/proc/$(pgrep --oldest --full "^swarm daemon")/autogroup' 2>/dev/null || true
}

# end_process NODE SIGNAL COMMAND_LINE
end_process() {
  local process
  process=$(on "$1" pgrep --oldest --full "^$3")
  on "$1" kill "-$2" "$process"
  wait_for on "$1" test ! -e "/proc/$process"
}

unplug() { ip -n "$SWITCH" link set "port$1" down; }
plug() { ip -n "$SWITCH" link set "port$1" up; }

power_on() {
  local name=$PREFIX-$1
  ip netns add "$name"
  ip link add "port$1" netns "$SWITCH" type veth peer name eth0 address "02:00:00:00:00:0$1" netns "$name"
  ip -n "$SWITCH" link set "port$1" master bridge0 up
  printf '%s\n' 'link set lo up' "address add 10.77.0.$1/24 dev eth0" 'link set eth0 up' 'route add default via 10.77.0.254' |
    ip -n "$name" -batch -
  # The guard of the test run finds the machine by its last argument.
  setsid nsenter "--net=/run/netns/$name" unshare --mount --uts --ipc --pid --fork --mount-proc --kill-child sh -ec "
    hostname n$1; mount --make-rshared /; mount -t tmpfs tmpfs /run; mount --bind $ROOT/$1/disk/srv /srv
    cat /proc/sys/kernel/random/uuid >/run/boot; mount --bind /run/boot /proc/sys/kernel/random/boot_id
    exec docker-init -s -- sleep infinity" "--data-root $ROOT/" </dev/null &>>"$ROOT/$1/engine.log" &
  wait_for pgrep -x -P $! docker-init
  pgrep -x -P $! docker-init >"$ROOT/$1/pid"
  launch "$1" engine containerd --root "$ROOT/$1/disk/containerd"
  wait_for on "$1" test -S /run/containerd/containerd.sock
  start_engine "$1"
  start_daemon "$1"
}

power_off() {
  [ -e "$ROOT/$1/pid" ] || return 0
  local process
  process=$(cat "$ROOT/$1/pid")
  rm "$ROOT/$1/pid"
  ip -n "$SWITCH" link delete "port$1"
  kill -KILL "$process"
  # With version 1 of control groups, a paused container survives the signal.
  find "/sys/fs/cgroup/freezer/$PREFIX-$1" -name freezer.state -exec sh -c 'echo THAWED >"$1"' thaw {} \; 2>/dev/null || true
  wait_for test ! -e "/proc/$process"
  ip netns delete "$PREFIX-$1"
  find /sys/fs/cgroup/{,*/}"$PREFIX-$1" -depth -type d -delete 2>/dev/null || true
}

install_machine() {
  mkdir -p "$ROOT/$1/disk"
  mount -t tmpfs -o size=1g,mode=755 tmpfs "$ROOT/$1/disk"
  mkdir -p "$ROOT/$1"/disk/srv/{backups,folder}
  power_on "$1"
  tar -C "$ROOT/image" -c . | on "$1" docker import -c 'CMD ["/program"]' - app
}

join() {
  local role=worker
  [ "$1" -gt "$MANAGERS" ] || role=manager
  on "$1" swarm join --token "$(on 1 swarm join-token -q $role)" 10.77.0.1:2377
}

create_cluster() {
  local node tool
  mkdir -p "$ROOT"/{bin,image/{bin,tmp}}
  ln -s "$SWARM_BIN" "$ROOT/bin/swarm"
  echo '{}' >"$ROOT/engine.json"
  install "$ROOT/program" "$ROOT/image"
  install "$(command -v busybox)" "$ROOT/image/bin"
  for tool in cat chmod httpd mkdir sh sleep true wget; do ln -s busybox "$ROOT/image/bin/$tool"; done

  ip netns add "$SWITCH"
  printf '%s\n' 'link add bridge0 address 02:00:00:00:00:fe type bridge' 'address add 10.77.0.254/24 dev bridge0' 'link set bridge0 up' |
    ip -n "$SWITCH" -batch -
  # shellcheck disable=SC2046 # a list of numbers
  at_once install_machine $(all_nodes)
  on 1 swarm init --advertise-addr 10.77.0.1
  for node in $(seq 2 "$NODES"); do join "$node"; done
  wait_for swarm node ls
}

remove_cluster() {
  local node
  for node in $(all_nodes); do
    power_off "$node"
    umount --lazy "$ROOT/$node/disk"
  done
  ip netns delete "$SWITCH"
}
