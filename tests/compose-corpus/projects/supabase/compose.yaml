name: backend

services:

  studio:
    container_name: backend-studio
    image: example/studio:2026.1
    restart: unless-stopped
    healthcheck:
      test:
        [
          "CMD",
          "node",
          "-e",
          "const {get} = require('http'); get('http://studio:3000', () => {process.exit(0)})"
        ]
      timeout: 8s
    depends_on:
      tables:
        condition: service_healthy
    environment:
      # All addresses
      HOSTNAME: "::"

      ROWS_MAX: ${ROWS_MAX:-500}
      ENABLE_LOGS: true
    volumes:
      - ./data/snippets:/app/snippets:Z

  gateway:
    container_name: backend-gateway
    image: example/gateway:2.8.1
    restart: unless-stopped
    ports:
      - ${GATEWAY_PORT}:8000/tcp
    volumes:
      - ./data/gateway.yml:/etc/gateway/input.yml:ro,z
    environment:
      GATEWAY_TABLES: "off"
      GATEWAY_BUFFERS: 32 80k
      RESOLUTION_MAX: 16.8
    entrypoint: sh -c 'sed "s/@key@/$$(cat /run/key)/" /etc/gateway/input.yml > /tmp/gateway.yml && gateway \"/tmp\"'

  functions:
    image: example/functions:v1
    volumes:
      - modules:/var/cache/modules
    environment:
      CHECK_TOKEN: "${CHECK_TOKEN}"
      TABLES_URL: tables://admin:${TABLES_PASSWORD}@${TABLES_HOST}:${TABLES_PORT}/main
    command:
      [
        "start",
        "--main"
      ]

  logs:
    image: example/logs:0.5
    volumes:
      - ${ENGINE_SOCKET}:/var/run/docker.sock:ro,z
    security_opt:
      - "label=disable"

  tables:
    image: example/tables:15
    volumes:
      - tables-config:/etc/tables
    healthcheck:
      test: ["CMD", "tables-ready"]
    command:
      [
        "tables",
        "-c",
        "log=fatal" # hides queries
      ]

volumes:
  tables-config:
  modules:
