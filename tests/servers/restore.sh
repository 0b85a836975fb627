#!/usr/bin/env bash
# Loses all three servers of an application with a built image, a secret, a dump in S3 and HTTPS, and restores it on three new ones.
#
# Needs SeaweedFS. The settings are those of lifecycle.sh.
set -Eeuo pipefail
exec </dev/null
# shellcheck source=tests/servers/disaster.sh
source "$(dirname "$0")/disaster.sh"

in_database() { swarm exec shop_db busybox "$@"; }

prepare() {
  start_servers
  mkdir -p shop/image/{bin,www}
  cp "$(command -v busybox)" shop/image/bin
  ln -s busybox shop/image/bin/sh
  echo shop >shop/image/www/index.html
  echo hunter2 >shop/password
  printf 'FROM scratch\nCOPY image /\nCMD ["busybox", "httpd", "-f", "-h", "/www"]\n' >shop/Dockerfile
  cat >shop/compose.yaml <<'END'
services:
  web:
    build: .
    init: true
    deploy: { replicas: 2, labels: { swarm.http.host: shop.test } }
  db:
    build: .
    init: true
    secrets: [password]
    volumes: ["data:/data"]
    deploy:
      labels: { swarm.backup: "@daily", swarm.backup.command: busybox cat /data/rows, swarm.restore.command: busybox cat >/data/rows }
secrets: { password: { file: password } }
volumes:
  data:
END
}

application_runs() {
  create_cluster
  (cd shop && swarm stack deploy --build)
  eventually visit 2
  in_database sh -c 'echo rows >/data/rows'
  refuses 'No backup target is outside' swarm doctor --production
  swarm volume target keygen backup.key
  with_secret_key volume target create default "${bucket[@]}"
  swarm volume backup shop_data
  eventually prints ago swarm volume target ls
}

one_command_restores_them() {
  local began=$SECONDS
  refuses 'confirm this with --machines-are-off' restore --yes
  restore --yes --machines-are-off
  for i in 4 5 6; do eventually visit $i; done
  eventually prints rows in_database cat /data/rows
  echo "The application is back after $((SECONDS - began)) s."
  prints hunter2 in_database cat /run/secrets/password
  [ "$(swarm node ls --format '{{.Hostname}}' --filter role=manager | sort | xargs)" = 'vm4 vm5 vm6' ]
  refuses 'no restore is in progress' restore --yes --machines-are-off
}

run_steps prepare application_runs all_servers_are_lost one_command_restores_them
