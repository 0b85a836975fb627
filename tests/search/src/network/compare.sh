# shellcheck shell=bash
# Runs `probes.py` on a bridge network, and on a cluster network with the server on the node of the client ("near") and on
# another node ("far"). The results are in the files with these three names. Uses the functions of `../table/machines.sh`.

# Longer than the time for which a published port tolerates a reader that pauses.
IDLE_SECONDS=320
PROBES='/usr/bin/python3 -S /p/probes.py'
# The folder is outside of the project, whose files Swarm would copy.
MOUNTS=(/usr:/usr:ro /lib:/lib:ro /lib64:/lib64:ro "$ROOT/p:/p:ro")
places='bridge near far'
export TARGET=1

on_bridge() { docker run --detach --network plain "${MOUNTS[@]/#/-v}" --name "$@"; }

# service NAME NODE COMMAND [SETTINGS]
service() {
  echo "  $1: {image: app, command: '$3', volumes: [$(IFS=, && echo "${MOUNTS[*]}")],"
  echo "    deploy: {placement: {constraints: [node.hostname==n$2]}}, ${4:-}}"
}

# probe PLACE FUNCTION [ARGUMENT…]
probe() {
  local client=client
  [ "$1" = bridge ] || client=$(docker ps -qf name=t_client)
  on 1 timeout 600 docker exec "$client" $PROBES "$2" "$1" "${@:3}"
}

everywhere() {
  local place jobs=()
  for place in $places; do
    probe "$place" "$@" >>"$place" &
    jobs+=($!)
  done
  wait "${jobs[@]}"
}

has_noted() { probe "$1" noted "$2" name | grep "$3"; }

start_servers() {
  local place node=0
  swarm update --liveness wan
  docker network create plain
  on_bridge client app sleep 9999
  on_bridge bridge --publish 8000:7000 app $PROBES server
  on_bridge bridge-leaver app $PROBES leaver bridge
  on_bridge bridge-slow --health-cmd 'exit 1' --health-start-period 1h app httpd -f
  on_bridge bridge-sick --health-cmd 'exit 1' --health-interval 10s --health-retries 1 app httpd -f
  {
    printf 'name: t\nservices:\n'
    service client 1 'sleep 9999'
    for place in near far; do
      node=$((node + 1))
      service $place $node "$PROBES server" "ports: ['800$node:7000']"
      service $place-leaver 1 "$PROBES leaver $place"
      service $place-slow $node 'httpd -f' "healthcheck: {test: 'test -e /p/healthy', interval: 15s, start_period: 1h}"
    done
  } >compose.yaml
  deploy --detach
  node=0
  for place in near far; do
    node=$((node + 1))
    swarm service create --detach --name $place-sick --network t_default --constraint node.hostname==n$node \
      --health-cmd 'exit 1' --health-interval 10s --health-retries 1 app httpd -f
  done
  for place in $places; do wait_for has_noted "$place" up yes; done
}

run_quick_probes() {
  local place port=8000
  everywhere quick
  for place in $places; do
    ip netns exec "$SWITCH" /usr/bin/python3 ../p/probes.py outside 10.77.0.1 $((port++)) \
      'published port: client address kept' 10.77.0.254 >>"$place"
  done
}

update() { swarm service update --quiet --force "t_$1"; }

run_slow_probes() {
  local place idle
  everywhere idle $IDLE_SECONDS &
  idle=$!
  touch ../p/healthy
  swarm service rm near-sick far-sick
  for place in $places; do probe "$place" sockets >>"$place"; done
  docker stop bridge-leaver
  at_once update near-leaver far-leaver
  sleep 5
  everywhere noted old 'stopping client: open connection'
  everywhere noted new 'stopping client: new connection'
  wait $idle

  everywhere update &
  sleep 8
  docker restart bridge &
  at_once update near far
  wait
  swarm update --liveness lan
  places='bridge far'
  partition 5
  partition 40
}

partition() {
  local server
  server=$(docker inspect --format '{{.State.Pid}}' bridge)
  wait_for has_noted far none 0
  everywhere partition "$1" &
  wait_for grep "#$1" bridge
  wait_for grep "#$1" far
  on 1 nsenter -t "$server" -n nft 'add table ip cut; add chain ip cut in { type filter hook input priority 0; policy drop; }'
  unplug 2
  touch "../p/cut$1"
  sleep "$1"
  plug 2
  on 1 nsenter -t "$server" -n nft delete table ip cut
  wait
}
