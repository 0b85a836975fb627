# Three members of etcd, as in the guide. The tests pull no images, so the program comes from the machine.
services:
  etcd:
    image: swarm-test-shell:1
    command: [/bin/etcd]
    hostname: etcd-{{.Task.Slot}}
    environment:
      ETCD_NAME: etcd-{{.Task.Slot}}
      ETCD_DATA_DIR: /data
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-{{.Task.Slot}}:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-{{.Task.Slot}}:2380
      ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
    ports:
      - 2379:2379
    volumes:
      - data:/data
      - /usr/bin/etcd:/bin/etcd:ro
      - /lib:/lib:ro
      - /lib64:/lib64:ro
    healthcheck:
      # This check only passes with a quorum.
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:2379/health"]
      interval: 1s
      start_period: 3m
      start_interval: 500ms
      retries: 60
    stop_grace_period: 2s
    deploy:
      replicas: 3
      placement:
        max_replicas_per_node: 1
      restart_policy:
        delay: 0s
      # The order of the slots has priority over these settings.
      update_config:
        parallelism: 3
        order: start-first
        monitor: 100ms
      labels:
        swarm.order: slots
        swarm.order-wait: 1s
volumes:
  data:
