services:
  reader:
    image: "${READER_IMAGE:-example/reader}"
    container_name: reader
    restart: always
    ports: ["80:8080"]
    depends_on: {tables: {condition: service_healthy}}
    environment: [MIGRATE=1]
  tables:
    image: example/tables
    volumes: ["tables:/var/lib/tables"]
    healthcheck: {test: [CMD, ready], start_period: 30s}

volumes:
  tables:
