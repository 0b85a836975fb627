version: "3.2"

services:
  proxy:
    image: example/proxy
    ports: ["80:80", "443:443"]
    secrets: [{source: tls_key, target: key}]
    networks: [front]
  shop:
    image: example/shop
    networks: [front, money]
    deploy:
      replicas: 2
      update_config: {parallelism: 2, failure_action: rollback}
      restart_policy: {condition: on-failure, max_attempts: 3, window: 1m}
  map:
    image: example/map
    ports: ["8001:8080"]
    stop_grace_period: 1m30s
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    deploy: {placement: {constraints: [node.role == manager]}}
  payments:
    image: example/payments
    networks: [money]
    deploy: {placement: {constraints: [node.role == worker, node.labels.audited == yes]}}

networks:
  front:
  money: {driver: overlay, driver_opts: {encrypted: "yes"}}

secrets:
  tls_key: {external: true}
