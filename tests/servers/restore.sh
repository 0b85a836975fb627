#!/usr/bin/env bash
# Loses all three servers of an application with a built image, a secret, a dump in S3 and HTTPS, and restores it on three new ones.
#
# Needs SeaweedFS. The settings are those of lifecycle.sh.
set -Eeuo pipefail
exec </dev/null
top=$(cd "$(dirname "$0")/../.." && pwd)
MACHINES=$top/tests/servers/containers.sh
SWARM=$(realpath -m "${SWARM:-$top/target/debug/swarm}")
export GROUP=${GROUP:-restore} NET=10.85.0 DIR=${DIR:-/var/tmp/virtual-machines}
# shellcheck source=tests/servers/laptop.sh
source "$top/tests/servers/laptop.sh"
bucket=(--key-file "backup.key" --s3 "http://$NET.254:8333/backups" --access-key test)

with_secret_key() { echo secret-of-the-bucket | swarm "$@"; }
put() { get --request PUT --aws-sigv4 aws:amz:us-east-1:s3 --user test:secret-of-the-bucket "$@"; }
in_database() { swarm exec shop_db busybox "$@"; }
restore() { with_secret_key restore "${bucket[@]}" "$@" "ssh://root@$NET."{4,5,6}; }

start_bucket() {
  mkdir s3
  echo '{"identities": [{"name": "test", "actions": ["Admin", "Read", "Write", "List"],
    "credentials": [{"accessKey": "test", "secretKey": "secret-of-the-bucket"}]}]}' >s3.json
  machines outside setsid -f weed server -dir=s3 -ip="$NET.254" -master.peers=none -master.telemetry=false \
    -master.volumeSizeLimitMB=64 -volume.max=100 -volume.minFreeSpace=1MiB -s3 -s3.config=s3.json -s3.port.iceberg=0 \
    -s3.localSocket=s3.sock -filer.localSocket=filer.sock &>s3.log
  eventually put "http://$NET.254:8333/backups"
  eventually put --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --data content "http://$NET.254:8333/backups/first"
}

prepare() {
  machines up 3
  prepare_laptop
  start_certificate_authority
  start_bucket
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
  swarm init --yes ssh://root@server1
  swarm node add --yes --role manager ssh://root@server{2,3}
  swarm update --liveness wan
  swarm http acme --email admin@example.com --directory "https://$NET.254:14000/dir" --ca-file pebble.pem
  (cd shop && swarm stack deploy --build)
  eventually visit 2
  in_database sh -c 'echo rows >/data/rows'
  refuses 'No backup target is outside' swarm doctor --production
  swarm volume target keygen backup.key
  with_secret_key volume target create default "${bucket[@]}"
  swarm volume backup shop_data
  eventually prints ago swarm volume target ls
}

all_servers_are_lost() {
  for i in 1 2 3; do machines power-off $i; done
  # Without the certificate authority, only the certificate of the backup can work.
  pkill --full --ns "$(ip netns pids "$GROUP-switch" | head -n 1)" --nslist net '^pebble '
  for i in 4 5 6; do machines boot $i; done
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
