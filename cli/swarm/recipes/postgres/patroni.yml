# Settings of Patroni and PostgreSQL. member/start.py adds the names, addresses and passwords.
scope: postgres
log: {level: WARNING}

postgresql:
  # The next deployment applies these parameters, one member at a time. Patroni ignores those with invalid values, and
  # max_connections, which is below.
  parameters:
    shared_buffers: 128MB
    # Limits the log that the primary keeps for a missing member. After that, the member copies the whole database.
    max_slot_wal_keep_size: 4GB
    # A crashed primary hands over its role. After a restart in place, it would have no synchronous standby for a moment, and so no
    # successor if it crashes again, as it does on a full disk.
    restart_after_crash: false
    wal_sender_timeout: 4s
    wal_receiver_timeout: 4s
    wal_retrieve_retry_interval: 1s
  use_unix_socket: true
  basebackup: {checkpoint: fast}

bootstrap:
  # These settings must be the same in all members, and are only read for a new or restored database. To change them later, run
  # `patronictl edit-config` in a task.
  dcs:
    ttl: 20
    loop_wait: 1
    retry_timeout: 6
    primary_start_timeout: 0
    # A commit waits for one named standby, and only this standby can become the primary. Other values can lose confirmed rows.
    synchronous_mode: true
    synchronous_mode_strict: true
    synchronous_node_count: 1
    postgresql:
      use_pg_rewind: true
      remove_data_directory_on_rewind_failure: true
      remove_data_directory_on_diverged_timelines: true
      parameters:
        max_connections: 100
