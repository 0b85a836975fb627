# shellcheck shell=bash
# The steps of a project, for Docker Compose and for Swarm. `TOOL` selects one of them, and `NAME` is the project.

compose() {
  if command -v docker-compose >/dev/null; then on 1 docker-compose -p "$NAME" "$@"; else on 1 docker compose -p "$NAME" "$@"; fi
}
create() { for file in "$@"; do mkdir -p "$(dirname "$file")" && echo first >"$file"; done; }
record_files() { inside "$1" 'busybox grep -r . /m || true' | sed -n "/.swarm-project/d; s|^/m/|$1 |p" >>"../$TOOL.files"; }

if [ "$TOOL" = swarm ]; then
  up() { swarm stack deploy "$NAME" 2>&1 | tee ../swarm.output; [ "${PIPESTATUS[0]}" = 0 ]; }
  inside() { swarm exec "${NAME}_$1" sh -c "$2"; }
  wait_for_reports() { sleep 8; }
  trap 'swarm stack rm "$NAME"' EXIT
else
  containers() { on 1 docker ps -aq --filter "label=com.docker.compose.project=$NAME" "$@"; }
  up() { compose up -d; }
  inside() { on 1 docker exec "$(containers --filter "label=com.docker.compose.service=$1")" sh -c "$2"; }
  wait_for_reports() { true; }
  trap 'for id in $(containers); do on 1 docker rm -f "$id"; done' EXIT
fi
