version: "3.9"
services:
  web:
    image: example/web
    deploy:
      mode: replicated
      replicas: 4
      labels: [owner=web]
      endpoint_mode: dnsrr
      update_config: &update
        parallelism: 2
        delay: 15s
        failure_action: continue
        monitor: 30s
        max_failure_ratio: 0.2
        order: start-first
      rollback_config: *update
      restart_policy:
        condition: on-failure
        delay: 4s
        max_attempts: 2
        window: 100s
      placement:
        constraints: [node.labels.disk == fast]
        max_replicas_per_node: 2
        preferences:
          - spread: node.labels.zone
      resources:
        limits:
          cpus: '0.5'
          memory: 40M
          pids: 90
        reservations:
          cpus: '0.1'
          memory: 10M
          generic_resources:
            - discrete_resource_spec:
                kind: 'licence'
                value: 1
