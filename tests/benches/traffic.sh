#!/usr/bin/env bash
# Compares the traffic between two nodes with an unencrypted VXLAN network, which Docker's overlay network uses.
#
#   tests/benches/traffic.sh NAME=PROGRAM...      for example: new=target/release/swarm previous=/tmp/swarm
#
# Needs root, Redis and Python. Each variant has two network namespaces: the client runs in the first one, and Redis in
# the second one. A second table compares a client on the node of Redis with a direct connection. The variants take turns
# in each round, and the tables contain the medians.
set -euo pipefail
rounds=${ROUNDS:-3} folder=$(mktemp -d) prefix=traffic$$
chmod 711 "$folder"
ulimit -n 20000
names=(vxlan)
declare -A target

on() { nsenter --net="/run/netns/$prefix-$1" "${@:2}"; }

clean_up() {
  for namespace in $(ip netns list | grep -o "^$prefix-[^ ]*"); do
    ip netns pids "$namespace" | xargs -r kill -KILL
    ip netns delete "$namespace"
  done
  awk -v folder="$folder/" 'index($2, folder) == 1 { print $2 }' /proc/mounts | xargs -r umount
  rm -rf "$folder"
}
trap clean_up EXIT

# hosts NAME: creates the namespaces NAME1 and NAME2, with the addresses 10.99.0.1 and 10.99.0.2.
hosts() {
  for host in 1 2; do ip netns add "$prefix-$1$host"; done
  ip link add eth0 netns "$prefix-${1}1" type veth peer name eth0 netns "$prefix-${1}2"
  for host in 1 2; do
    on "$1$host" sh -c "ip link set lo up; ip address add 10.99.0.$host/24 dev eth0; ip link set eth0 up"
    on "$1$host" sysctl -q net.ipv4.tcp_tw_reuse=1 net.ipv4.tcp_max_tw_buckets=1000
  done
}

retry() {
  for _ in $(seq 300); do "$@" >/dev/null 2>&1 && return; sleep 0.1; done
  "$@"
}

hosts vxlan
for host in 1 2; do
  on "vxlan$host" sh -c "ip link add overlay type vxlan id 1 remote 10.99.0.$((3 - host)) dstport 4789 dev eth0
    ip address add 10.98.0.$host/24 dev overlay; ip link set overlay up"
done
redis=(redis-server --protected-mode no --save '' --maxclients 15000)
on vxlan2 "${redis[@]}" --port 7000 >/dev/null 2>&1 &
target[vxlan]=10.98.0.2

for variant in "$@"; do
  name=${variant%%=*} program=$(realpath "${variant#*=}")
  names+=("$name") target[$name]=10.99.0.1
  hosts "$name"
  swarm() { "$program" --host "unix://$folder/$name$1.sock" "${@:2}"; }
  for host in 1 2; do
    on "$name$host" "$program" --host "unix://$folder/$name$host.sock" daemon --engine none --node-name "node$host" \
      --state-dir "$folder/$name$host" --secrets-dir "$folder/$name$host-secrets" 2>"$folder/$name$host.log" &
    retry swarm "$host" info
  done
  swarm 1 init --advertise-addr 10.99.0.1 >/dev/null
  swarm 2 join --advertise-addr 10.99.0.2 --token "$(swarm 1 join-token -q worker)" 10.99.0.1:2377 >/dev/null
  swarm 1 service create --name redis --runtime process --constraint node.hostname==node2 --ulimit nofile=20000 \
    --publish 7000:6379 "$(command -v redis-server)" "${redis[@]:1}" >/dev/null 2>&1
done
disown -a

# measure NAME COLUMN OPTIONS...: prints a column of redis-benchmark's results for GET.
measure() {
  on "${1}1" timeout 120 redis-benchmark -h "${target[$1]}" -p 7000 --csv -t set -n 1 -c 1 -d "${size:-3}" >/dev/null 2>&1
  on "${1}1" timeout 120 redis-benchmark -h "${target[$1]}" -p 7000 --csv -t get "${@:3}" 2>/dev/null |
    awk -F'"' -v column="$2" '/GET/ { print $(2 * column) }'
}

# same_node NAME PORT: prints the requests per second of a client on the node of Redis.
same_node() {
  on "${1}2" timeout 120 redis-benchmark -h 10.99.0.2 -p "$2" --csv -t get -c 32 -n 100000 2>/dev/null |
    awk -F'"' '/GET/ { print $4 }'
}

median() { sort -n "$folder/$1" | awk '{ all[NR] = $1 } END { printf "| %.0f ", all[int((NR + 1) / 2)] }'; }

# memory NAME: prints the MiB by which the programs of both nodes grow for 10,000 open connections.
memory() {
  on "${1}1" python3 - "${target[$1]}" "$folder/$1" <<'PYTHON'
import glob, socket, sys
def resident():
    folders = [path for path in glob.glob('/proc/[0-9]*') if f'--state-dir\0{sys.argv[2]}' in read(path + '/cmdline')]
    return sum(int(read(path + '/statm').split()[1]) for path in folders) / 256
def read(path):
    try: return open(path, errors='replace').read()
    except OSError: return ''
before, connections = resident(), []
for _ in range(10000):
    connections.append(socket.create_connection((sys.argv[1], 7000), timeout=20))
    connections[-1].sendall(b'PING\r\n')
    assert connections[-1].recv(16) == b'+PONG\r\n'
print(round(resident() - before))
PYTHON
}

for name in "${names[@]}"; do
  retry on "${name}1" redis-cli -e -h "${target[$name]}" -p 7000 ping
done
for _ in $(seq "$rounds"); do
  for name in "${names[@]}"; do
    measure "$name" 2 -c 32 -n 100000 >>"$folder/$name.requests"
    size=1048576 measure "$name" 2 -c 1 -n 1000 >>"$folder/$name.throughput"
    measure "$name" 2 -c 32 -n 15000 -k 0 >>"$folder/$name.connections"
    measure "$name" 2 -c 1 -n 10000 | awk '{ print 1e6 / $1 }' >>"$folder/$name.latency"
    if [ "$name" != vxlan ]; then
      same_node "$name" 6379 >>"$folder/$name.direct"
      same_node "$name" 7000 >>"$folder/$name.published"
    fi
  done
done
for name in "${names[@]}"; do memory "$name" >"$folder/$name.memory"; done

echo '| | requests/s | MiB/s | new connections/s | one request, µs | 10,000 connections, MiB |'
echo '|---|---:|---:|---:|---:|---:|'
for name in "${names[@]}"; do
  printf '| %s ' "$name"
  for figure in requests throughput connections latency memory; do median "$name.$figure"; done
  echo '|'
done
printf '\n| same node, requests/s | direct | published port |\n|---|---:|---:|\n'
for name in "${names[@]:1}"; do echo "| $name $(median "$name.direct")$(median "$name.published")|"; done
