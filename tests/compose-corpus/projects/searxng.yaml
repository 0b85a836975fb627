version: "3.7"

services:
  proxy:
    image: example/proxy
    network_mode: host
    restart: unless-stopped
    volumes: ["./proxy.conf:/etc/proxy.conf:ro", "keys:/keys:rw"]
    environment: ["NAME=${NAME:-localhost}"]
    logging: {driver: json-file, options: {max-size: 1m, max-file: "1"}}
  cache:
    image: example/cache
    command: serve --save 30 1
    networks: [search]
  search:
    image: example/search
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["./settings:/settings:rw"]
    networks: [search]

networks:
  search:

volumes:
  keys:
