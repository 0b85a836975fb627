services:
  statistics:
    image: example/statistics
    ports: ["3000:3000"]
    environment: {TABLES: "tables://tables:5432"}
    depends_on: {tables: {condition: service_healthy}}
    init: true
    restart: always
    healthcheck: {test: [CMD-SHELL, ready]}
  tables:
    image: example/tables
    volumes: ["tables:/var/lib/tables"]
    healthcheck: {test: [CMD-SHELL, "ready -U $${USER}"]}

volumes:
  tables:
