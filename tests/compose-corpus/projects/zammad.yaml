x-shared:
  desk: &desk
    image: ${IMAGE:-example/desk}
    restart: ${RESTART:-always}
    environment: {TABLES: "${TABLES:-tables}", ZONE: }
    volumes: ["files:/files"]
    depends_on: {tables: {condition: service_healthy}}

services:
  backup:
    <<: *desk
    command: [backup]
    user: "0:0"
  prepare:
    <<: *desk
    command: [prepare]
    restart: on-failure
  site:
    <<: *desk
    expose: ["${PORT:-8080}"]
    ports: ["${PUBLIC_PORT:-8080}:${PORT:-8080}"]
  tables:
    image: example/tables
    healthcheck: {test: [CMD-SHELL, "ready -U $${USER}"]}

volumes:
  files: {driver: local}
