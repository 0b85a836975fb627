services:
  editor:
    image: example/editor
    build: {context: .}
    container_name: editor
    depends_on: [tables]
    ports: ["80:80", "443:443"]
    healthcheck: {test: [CMD, ready]}
    stdin_open: true
    restart: always
    stop_grace_period: 60s
    volumes: [/documents, /var/log/editor]
  tables:
    image: example/tables
    expose: ["5432"]
    volumes: ["tables:/var/lib/tables"]

volumes:
  tables:
