services:
  queue:
    image: example/queue
    restart: always
    command: [--quiet]
    volumes: ["queue:/data:Z"]
  tables:
    image: example/tables
    restart: always
    volumes: ["tables:/var/lib/tables:Z"]
    environment: [PASSWORD=example]
  forge:
    image: example/forge
    depends_on: [queue, tables]
    ports: ["10080:80", "10022:22"]
    volumes: ["repositories:/data:Z"]
    healthcheck: {test: [CMD, ready], start_period: 2m}

volumes:
  queue:
  tables:
  repositories:
