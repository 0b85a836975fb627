services:
  wiki:
    image: example/wiki
    depends_on: [tables, queue]
    environment: {TABLES: "tables://tables:5432"}
    ports: ["3000:3000"]
    restart: unless-stopped
    volumes: ["files:/files"]
  tables:
    image: example/tables
    volumes: ["tables:/var/lib/tables"]
  queue:
    image: example/queue
    command: [serve, --persist]
    volumes: ["queue:/data"]

volumes:
  files:
  tables:
  queue:
