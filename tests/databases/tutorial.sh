#!/usr/bin/env bash
# Loses all three servers of the tutorial's application, and restores it from S3 on three new ones. Needs root and SeaweedFS.
#
#   tutorial.sh [replicated]    with the argument, the database is that of `swarm stack add postgres`
set -Eeuo pipefail
exec </dev/null
# shellcheck source=tests/servers/disaster.sh
source "$(dirname "$0")/../servers/disaster.sh"
# shellcheck source=tests/databases/common.sh
source "$top/tests/databases/common.sh"
kind=${1:-single}

# This replaces the download from a registry.
provide_postgres() { for i in "$@"; do docker save postgres-test | on "$i" 'docker load --quiet && docker tag postgres-test postgres:17'; done; }
miniflux() { get --cacert root.pem --resolve "shop.test:443:$NET.$1" --user "admin:$ADMIN_PASSWORD" "https://shop.test/v1/$2" "${@:3}"; }

write_project() {
  ADMIN_PASSWORD=$(openssl rand -hex 16)
  printf '%s\n' "DB_PASSWORD=$(openssl rand -hex 16)" "ADMIN_PASSWORD=$ADMIN_PASSWORD" >.env
  sed -n '/^```yaml/,/^```/{/^```/!p}' "$top/cli/guide/tutorial.md" |
    sed 's/image: miniflux.*/build: web/; s/feeds.example.com/shop.test/; s/HOSTNAME3/vm3/' >compose.yaml
  mkdir -p web/files
  docker run --rm --network none --entrypoint sh postgres-test -c 'tar -ch /usr/bin/miniflux $(ldd /usr/bin/miniflux | grep -o "/[^ ]*")' |
    tar -x -C web/files
  printf 'FROM scratch\nCOPY files /\nENV LISTEN_ADDR=0.0.0.0:8080\nCMD ["/usr/bin/miniflux"]\n' >web/Dockerfile
  volume=feeds_data
}

replicate_database() {
  sed -i '/^  db:/,$d; s|@db/postgres|@db/app|; s/service_healthy/service_started/' compose.yaml
  swarm stack add postgres
  use_base_image db/Dockerfile postgres:17
  sed -i "s/^DB_PASSWORD=.*/DB_PASSWORD=$(cat db/secrets/password)/" .env
  volume=feeds_db-data
}

prepare() {
  build_image
  start_servers
  provide_postgres 1 2 3
  mkdir feeds && cd feeds
  write_project
  [ "$kind" = single ] || replicate_database
  cd ..
}

application_runs() {
  create_cluster
  swarm volume target keygen backup.key
  with_secret_key volume target create default "${bucket[@]}"
  (cd feeds && swarm stack deploy --build)
  eventually miniflux 2 categories --data '{"title": "before the loss"}'
  swarm volume backup "$volume"
  eventually prints ago swarm volume target ls
  # The backup of the cluster that contains the deployment and its certificate.
  sleep 90
}

one_command_restores_them() {
  provide_postgres 4 5 6
  local began=$SECONDS
  restore --yes --machines-are-off
  for i in 4 5 6; do eventually prints 'before the loss' miniflux $i categories; done
  echo "The application is back after $((SECONDS - began)) s."
  eventually miniflux 4 categories --data '{"title": "after the restore"}'
}

run_steps prepare application_runs all_servers_are_lost one_command_restores_them
