#!/usr/bin/env bash
# Loses all three servers of the tutorial's application, and restores it from S3 on three new ones. Needs root and SeaweedFS.
#
#   tutorial.sh [replicated]    with the argument, the database is that of `swarm stack add postgres`
set -Eeuo pipefail
exec </dev/null
# shellcheck source=tests/databases/feeds.sh
source "$(dirname "$0")/feeds.sh"
kind=${1:-single}

replicate_database() {
  cd feeds
  sed -i '/^  db:/,$d; s|@db/postgres|@db/app|; s/service_healthy/service_started/' compose.yaml
  swarm stack add postgres
  use_base_image db/Dockerfile postgres:17
  sed -i "s/^DB_PASSWORD=.*/DB_PASSWORD=$(cat db/secrets/password)/" .env
  volume=feeds_db-data
  cd ..
}

prepare() {
  prepare_feeds
  [ "$kind" = single ] || replicate_database
}

application_runs() {
  deploy_feeds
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
