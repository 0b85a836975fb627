# shellcheck shell=bash
# Functions for restore.sh and ../databases/tutorial.sh: a bucket, and three servers that are replaced by new ones.
top=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
MACHINES=$top/tests/servers/containers.sh
SWARM=$(realpath -m "${SWARM:-$top/target/debug/swarm}")
export GROUP=${GROUP:-restore} NET=10.85.0 DIR=${DIR:-/var/tmp/virtual-machines}
# shellcheck source=tests/servers/laptop.sh
source "$top/tests/servers/laptop.sh"
bucket=(--key-file "backup.key" --s3 "http://$NET.254:8333/backups" --access-key test)

with_secret_key() { echo secret-of-the-bucket | swarm "$@"; }
put() { get --request PUT --aws-sigv4 aws:amz:us-east-1:s3 --user test:secret-of-the-bucket "$@"; }
restore() { with_secret_key restore "${bucket[@]}" "$@" "ssh://root@$NET."{4,5,6}; }

start_bucket() {
  mkdir s3
  echo '{"identities": [{"name": "test", "actions": ["Admin", "Read", "Write", "List"],
    "credentials": [{"accessKey": "test", "secretKey": "secret-of-the-bucket"}]}]}' >s3.json
  # SeaweedFS has sockets with fixed names in /tmp. With this folder as its /tmp, several tests can run at the same time.
  machines outside setsid -f unshare --mount sh -c 'mount --bind . /tmp && cd /tmp && exec "$@"' - \
    weed server -dir=s3 -ip="$NET.254" -master.peers=none -master.telemetry=false \
    -master.volumeSizeLimitMB=64 -volume.max=100 -volume.minFreeSpace=1MiB -s3 -s3.config=s3.json -s3.port.iceberg=0 \
    -s3.localSocket=s3.sock -filer.localSocket=filer.sock &>s3.log
  eventually put "http://$NET.254:8333/backups"
  eventually put --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --data content "http://$NET.254:8333/backups/first"
}

start_servers() {
  machines up 3
  prepare_laptop
  start_certificate_authority
  start_bucket
}

create_cluster() {
  swarm init --yes ssh://root@server1
  swarm node add --yes --role manager ssh://root@server{2,3}
  swarm update --liveness wan
  swarm http acme --email admin@example.com --directory "https://$NET.254:14000/dir" --ca-file pebble.pem
}

all_servers_are_lost() {
  for i in 1 2 3; do machines power-off $i; done
  # Without the certificate authority, only the certificate of the backup can work.
  pkill --full --ns "$(ip netns pids "$GROUP-switch" | head -n 1)" --nslist net '^pebble '
  for i in 4 5 6; do machines boot $i; done
}
