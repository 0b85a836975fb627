version: "3"

services:
  videos:
    build: {context: ., dockerfile: images/Dockerfile}
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    depends_on: {tables: {condition: service_healthy, restart: true}}
    environment: {SETTINGS: "tables:\n  host: tables\n"}
  tables:
    image: example/tables
    volumes: ["tables:/var/lib/tables", "./schema:/schema", "./prepare.sh:/start.d/prepare.sh"]
    healthcheck: {test: [CMD-SHELL, "ready -U $$USER"]}

volumes:
  tables:
