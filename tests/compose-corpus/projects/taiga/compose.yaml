version: "3.5"
x-folders: &folders
  - static:/static
  - media:/media

services:
  tables:
    image: example/tables
    environment: {USER: "${TABLES_USER}"}
    healthcheck: {test: [CMD-SHELL, "ready -U ${TABLES_USER}"]}
  api:
    image: example/api
    volumes: *folders
    depends_on: {tables: {condition: service_healthy}, queue: {condition: service_started}}
  queue:
    image: example/queue
    hostname: queue
  proxy:
    image: example/proxy
    ports: ["9000:80"]
    volumes: ["./proxy/site.conf:/etc/site.conf", "static:/static", "media:/media"]
    depends_on: [api]

volumes:
  static:
  media:
