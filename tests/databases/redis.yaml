# Redis with Sentinel. Only the labels tell Swarm about the roles.
services:
  redis:
    image: postgres-test
    hostname: redis-{{.Task.Slot}}
    init: true
    working_dir: /data
    volumes: ["data:/data"]
    stop_signal: SIGTERM
    entrypoint:
      - bash
      - -c
      - |
        if [ ! -e sentinel.conf ]; then
          printf '%s\n' 'protected-mode no' 'appendonly yes' 'min-replicas-to-write 1' "replica-announce-ip $$HOSTNAME" >redis.conf
          [ "$$HOSTNAME" = redis-1 ] || echo 'replicaof redis-1 6379' >>redis.conf
          printf 'sentinel %s\n' 'resolve-hostnames yes' 'announce-hostnames yes' "announce-ip $$HOSTNAME" \
            'monitor cache redis-1 6379 2' 'down-after-milliseconds cache 3000' 'failover-timeout cache 10000' >sentinel.conf
        fi
        trap 'kill $$(jobs -p); wait' TERM
        redis-server sentinel.conf --sentinel &
        # After a restart, a former primary follows the successor that the other sentinels name.
        primary=$$(for peer in redis-{1,2,3}; do [ $$peer = "$$HOSTNAME" ] ||
          timeout 2 redis-cli -h $$peer -p 26379 sentinel get-master-addr-by-name cache | head -n 1; done | sort -u)
        [[ $$primary != redis-? || $$primary = "$$HOSTNAME" ]] || options="--replicaof $$primary 6379"
        redis-server redis.conf $$options &
        wait -n
    deploy:
      replicas: 3
      labels:
        swarm.primary.cmd: redis-cli role | grep -q ^master
        swarm.ready.cmd: redis-cli role | grep -qx connected
  client:
    image: postgres-test
    entrypoint: [sleep, infinity]
    stop_signal: SIGKILL
    deploy: {mode: global}
volumes:
  data:
