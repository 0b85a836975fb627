services:
  boards:
    image: example/boards
    restart: on-failure
    volumes: ["files:/files"]
    ports: ["3000:1337"]
    environment: [TABLES=tables]
    depends_on: {tables: {condition: service_healthy}}
  tables:
    image: example/tables
    restart: on-failure
    volumes: ["tables:/var/lib/tables"]
    healthcheck: {test: [CMD-SHELL, ready]}

volumes:
  files:
  tables:
