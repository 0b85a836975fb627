name: devices

services:
  tables:
    image: example/tables
    container_name: devices_tables
    command: [serve, --utf8]
    volumes: ["./tables:/var/lib/tables"]
    restart: always
  site:
    image: example/site
    hostname: site
    cap_add: [NET_ADMIN, NET_RAW]
    ports: [{target: 8000, published: 8000, protocol: tcp}]
    depends_on: [tables]
    volumes: ["./state:/data"]
    env_file: [./site.env]
  traps:
    image: example/traps
    ports:
      - {target: 162, published: 162, protocol: tcp}
      - {target: 162, published: 162, protocol: udp}
    volumes: ["./state:/data"]
    env_file: [./site.env]
