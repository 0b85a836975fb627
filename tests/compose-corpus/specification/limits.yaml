services:
  web:
    image: example/web
    cpus: 1.5
    cpuset: 0,1
    mem_limit: 256m
    mem_reservation: 128m
    mem_swappiness: 10
    memswap_limit: 512m
    pids_limit: 50
    scale: 2
    shm_size: 32m
    oom_score_adj: -10
    ulimits:
      nproc: 1000
      nofile:
        soft: 1000
        hard: 2000
    cpu_shares: 512
    cpu_quota: 40000
    cpu_period: 90000
    storage_opt:
      size: "10G"
    blkio_config:
      weight: 200
      device_read_bps:
        - path: /dev/sda
          rate: '2mb'
