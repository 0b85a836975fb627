# Functions for the scripts of the pages. The shell runs on node1, the manager. node2 and node3 are workers.
export PATH=$HOME/bin:$PATH SWARM_HOST=unix://$SOCKET_1 DOCKER_HOST=unix://$ENGINE_1
trap 'echo "failed: $BASH_COMMAND"; swarm volume ls; swarm doctor' ERR
set -E
mkdir work && cd work

# block TEXT [SED_SCRIPT]: runs the first unused block that contains the text. The script replaces its placeholders.
block() {
  local file
  file=$(grep -lF -- "$1" "$HOME"/blocks/* | head -1)
  sed -e 's/ *# .*//' -e "s,/run/swarm/,$(dirname "$SOCKET_1")/," -e "${2:-}" "$file" >"$HOME/commands"
  rm "$file"
  cat "$HOME/commands"
  . "$HOME/commands"
}

cannot_run() { rm "$(grep -lF -- "$1" "$HOME"/blocks/* | head -1)"; }

# on NUMBER COMMAND: runs a command on another machine.
on() {
  local socket=SOCKET_$1 engine=ENGINE_$1 network=NETWORK_$1
  SWARM_HOST=unix://${!socket} DOCKER_HOST=unix://${!engine} nsenter "--net=/run/netns/${!network}" "${@:2}"
}

eventually() {
  local deadline=$((SECONDS + 180))
  until "$@" >"$HOME/attempt" 2>&1; do
    [ $SECONDS -lt $deadline ] || { echo "never: $*"; cat "$HOME/attempt"; return 1; }
    sleep 0.5
  done
}

# prints PATTERN COMMAND
prints() {
  local output
  output=$("${@:2}" 2>&1) || true
  echo "$output"
  grep -qE -- "$1" <<<"$output"
}

# publish IMAGE...: stores a small web server under these names in the registry, which the engines use for Docker Hub.
publish() {
  local root=$HOME/image name
  printf 'version: 0.1\nstorage: {inmemory: {}}\nhttp: {addr: "%s"}\n' "$REGISTRY" >"$HOME/registry.yml"
  docker-registry serve "$HOME/registry.yml" >"$HOME/registry.log" 2>&1 &
  mkdir -p "$root"/{bin,tmp,usr/share/nginx/html,var/log/nginx}
  cp "$(command -v busybox)" "$root/bin/"
  for name in $(busybox --list | grep -vx busybox); do ln -s busybox "$root/bin/$name"; done
  for name in curl rake pg_isready; do echo '#!/bin/sh' >"$root/bin/$name"; done
  printf '#!/bin/sh\ntrap exit TERM\nfor port in 80 3000; do httpd -f -p $port -h /usr/share/nginx/html & done\nwait\n' >"$root/bin/serve"
  chmod +x "$root"/bin/{curl,rake,pg_isready,serve}
  echo welcome | tee "$root"/usr/share/nginx/html/{index.html,ready} >"$root/var/log/nginx/access.log"
  tar -C "$root" -c . | docker import -c 'CMD ["serve"]' - published >/dev/null
  eventually curl -f "http://$REGISTRY/v2/"
  for name in "$@"; do
    [[ $name == */* ]] || name=library/$name
    docker tag published "$REGISTRY/$name"
    eventually docker push "$REGISTRY/$name"
  done
}

# only_on NUMBER COMMAND: runs a command while the other nodes accept no tasks.
only_on() {
  local node
  for node in 1 2 3; do [ "$node" = "$1" ] || swarm node update --availability pause "node$node"; done
  "${@:2}"
  for node in 1 2 3; do swarm node update --availability active "node$node"; done
}

# folder_of NUMBER VOLUME
folder_of() { on "$1" docker volume inspect -f '{{.Mountpoint}}' "$2"; }
