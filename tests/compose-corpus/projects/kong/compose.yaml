version: "3.9"
x-settings: &settings
  TABLES: ${TABLES:-off}

services:
  migrate:
    image: example/migrate
    profiles: [tables]
    command: migrate up
    environment: {<<: *settings}
    secrets: [login]
    restart: on-failure
  gateway:
    image: example/gateway
    user: "${GATEWAY_USER:-gateway}"
    environment: {<<: *settings, LOG: /dev/stdout}
    secrets: [login]
    ports: ["${LISTEN:-0.0.0.0}:8000:8000/tcp"]
    restart: "on-failure:5"
    read_only: true
    volumes: ["state:${STATE:-/var/run/gateway}", "./routes:/routes"]
    security_opt: [no-new-privileges]
    networks: [edge]

volumes:
  state: {driver_opts: {type: tmpfs, device: tmpfs}}

networks:
  edge: {external: false}

secrets:
  login: {file: ./login.txt}
