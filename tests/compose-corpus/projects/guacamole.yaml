services:
  relay:
    image: example/relay
    container_name: desk_relay
    restart: always
    volumes: ["./drive:/drive:rw", "./recordings:/recordings:rw"]
    networks: [desk]
  tables:
    image: example/tables
    volumes: ["./schema:/start.d:z", "./tables:/var/lib/tables:Z"]
    networks: [desk]
  site:
    image: example/site
    group_add: ["1000"]
    depends_on: [relay, tables]
    volumes: ["./recordings:/recordings:rw"]
    ports: [8080/tcp]
    networks: [desk]
  proxy:
    image: example/proxy
    volumes: ["./proxy/templates:/templates:ro", "./proxy/tls.key:/tls.key:ro"]
    ports: ["8443:443"]
    networks: [desk]

networks:
  desk: {driver: bridge}
