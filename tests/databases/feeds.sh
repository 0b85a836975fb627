# shellcheck shell=bash
# The application of the tutorial, for tutorial.sh and soak.sh.
# shellcheck source=tests/servers/disaster.sh
source "$(dirname "${BASH_SOURCE[0]}")/../servers/disaster.sh"
# shellcheck source=tests/databases/common.sh
source "$top/tests/databases/common.sh"

# The servers cannot reach a registry, so they get the image from this computer.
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

prepare_feeds() {
  build_image
  start_servers
  provide_postgres 1 2 3
  mkdir feeds && cd feeds
  write_project
  cd ..
}

deploy_feeds() {
  create_cluster
  swarm volume target keygen backup.key
  with_secret_key volume target create default "${bucket[@]}"
  (cd feeds && swarm stack deploy --build)
}
