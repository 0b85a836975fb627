version: "3.5"

services:
  tables:
    image: "example/tables:${TABLES_RELEASE}"
    container_name: flows-tables
    expose: [5432]
    volumes: [/var/lib/tables]
    networks: [flows]
  flows:
    image: example/flows
    depends_on: [tables]
    ports: ["7233:7233"]
    volumes: ["./settings:/settings"]
    networks: [flows]
  tools:
    image: example/tools
    stdin_open: true
    tty: true
    networks: [flows]

networks:
  flows: {driver: bridge, name: flows}
