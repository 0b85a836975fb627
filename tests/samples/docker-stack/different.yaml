# A file that Docker accepts, but for which `docker stack deploy` ignores or changes settings.
version: "3.13"
services:
  web:
    image: nginx
    cgroup_parent: /web
    container_name: website
    depends_on: [db.local]
    devices: [/dev/fuse]
    environment: {TOKEN: ""}
    env_file: quoted.env
    links: ["db.local:database"]
    oom_score_adj: 100
    ports: ["127.0.0.1:8080:80"]
    privileged: true
    restart: "no"
    security_opt: ["no-new-privileges:true"]
    shm_size: 64m
    tmpfs: /run
    volumes: [{type: volume, target: /cache, volume: {nocopy: true}}]
  db.local:
    image: db
  host:
    image: host
    network_mode: host
