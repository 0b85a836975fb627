# A file that Docker accepts. It uses all settings that have an effect in `docker stack deploy`.
version: "3.13"
services:
  web:
    image: nginx
    command: server --listen "0.0.0.0 80"
    entrypoint: [/entry, run]
    environment: {B: 2, A: "x y", UNSET: }
    env_file: web.env
    user: "1000:1000"
    working_dir: /srv
    hostname: "{{.Task.Slot}}"
    tty: true
    stdin_open: true
    read_only: true
    init: true
    isolation: default
    stop_signal: SIGINT
    stop_grace_period: 1m30s
    sysctls: {net.core.somaxconn: 1024}
    ulimits: {nproc: 65535, nofile: {soft: 20000, hard: 40000}}
    cap_add: [net_admin]
    cap_drop: [ALL]
    healthcheck: {test: curl -f localhost, interval: 10s, timeout: 3s, retries: 5, start_period: 1m, start_interval: 1s}
    logging: {driver: json-file, options: {max-size: 10m}}
    labels: {com.example.team: shop, flag: }
    dns: [8.8.8.8]
    dns_search: example.com
    extra_hosts: ["db1:10.0.0.1", "ip6:[::1]"]
    ports:
      - "8080:80"
      - "5000-5001:3000"
      - 443
      - "53:53/udp"
      - {target: 9000, published: 9001, mode: host}
      - {target: 9100, published: 9100}
    volumes:
      - data:/data
      - external:/external:ro
      - /var/log:/logs:ro,rslave
      - /cache
      - {type: tmpfs, target: /tmp, tmpfs: {size: 1000000}}
      - {type: bind, source: /etc, target: /host, read_only: true}
      - {type: volume, source: fast, target: /fast, volume: {nocopy: true}}
    secrets: [password, {source: token, target: t, uid: "33", gid: "34", mode: 0400}]
    configs: [{source: app, target: /etc/app.conf}]
    networks:
      backend: {aliases: [www]}
      front:
    deploy:
      mode: replicated
      replicas: 3
      endpoint_mode: VIP
      labels: {public: "true"}
      update_config: {parallelism: 2, delay: 10s, failure_action: rollback, monitor: 5s, max_failure_ratio: 0.1, order: start-first}
      rollback_config: {parallelism: 0}
      restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 2m}
      placement:
        constraints: [node.role == worker]
        preferences: [{spread: node.labels.zone}]
        max_replicas_per_node: 2
      resources:
        limits: {cpus: "0.5", memory: 50M, pids: 100}
        reservations:
          cpus: "0.25"
          memory: 20M
          generic_resources: [{discrete_resource_spec: {kind: gpu, value: 2}}]
  db:
    image: postgres:16@sha256:0000000000000000000000000000000000000000000000000000000000000000
    restart: on-failure:3
    healthcheck: {disable: true}
  agent:
    image: agent:1
    restart: always
    networks: [host]
    credential_spec: {config: credentials}
    deploy: {mode: global, resources: {limits: {memory: 1g}}}
  job:
    image: job
    deploy: {mode: replicated-job, replicas: 2, restart_policy: {}}
networks:
  backend:
    driver: overlay
    attachable: true
    internal: true
    driver_opts: {encrypted: ""}
    labels: {a: 1}
    ipam: {driver: default, config: [{subnet: 10.9.0.0/24}]}
  front: {name: front-net}
  host: {external: true, name: host}
  unused:
volumes:
  data: {labels: {x: 1}}
  external: {external: true}
  fast: {driver: rexray, driver_opts: {size: "10"}, name: fast-disk}
secrets:
  password: {file: ./password.txt}
  token: {external: true, name: api-token}
  driven: {driver: vault, driver_opts: {path: a}, labels: {l: 1}}
configs:
  app: {file: app.conf, template_driver: golang, name: app-v1}
  credentials: {file: app.conf}
x-anything: {a: 1}
