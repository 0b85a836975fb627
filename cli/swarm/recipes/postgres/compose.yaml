# PostgreSQL with three members. The name __NAME__ always leads to the primary. See `swarm help databases`.
services:
  __NAME__:
    build: .
    hostname: __NAME__-{{.Task.Slot}} # must not change
    init: true
    environment:
      # As in the official image, these variables and the scripts in initdb.d only apply to a new database.
      POSTGRES_USER: postgres
      POSTGRES_DB: app
      # Unlike in the official image, a changed password also applies to an existing database.
      POSTGRES_PASSWORD_FILE: /run/secrets/__NAME__-password
      # Seconds of silence after which the primary is replaced. With 0, Patroni needs 20 to 30 seconds.
      FAILOVER_AFTER: 3
    secrets:
      - __NAME__-password
      - {source: __NAME__-member-key, target: member-key}
    volumes:
      - __NAME__-data:/var/lib/postgresql/data
    shm_size: 256m
    stop_grace_period: 60s
    deploy:
      replicas: 3 # no other number works
      placement: {max_replicas_per_node: 1}
      # A member can seem ready for a moment before it notices that it must rewind.
      update_config: {monitor: 5s, delay: 1s}
      rollback_config: {monitor: 5s, delay: 1s}
      labels:
        swarm.primary.http: 8008/primary
        swarm.ready.http: 8008/readiness?lag=64MB
        # Standbys repeat every mistake, so they are no backup. Create a target (`swarm help backups`), and enable this line.
        # swarm.backup: "0 3 * * *"
        swarm.backup.command: pg_dumpall -U "$$POSTGRES_USER"
        swarm.restore.command: sh /member/load.sh

secrets:
  __NAME__-password:
    file: secrets/password
  # The members authenticate each other with this key. It must not change.
  __NAME__-member-key:
    file: secrets/member-key

volumes:
  __NAME__-data:
