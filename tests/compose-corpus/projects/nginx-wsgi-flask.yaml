services:
  proxy:
    build: proxy
    restart: always
    volumes: ["./proxy/site.conf:/tmp/site.conf"]
    environment: [UPSTREAM=api:8000]
    ports: ["80:80"]
    depends_on: [api]
    healthcheck: {test: [CMD-SHELL, "fetch localhost/ready || exit 1"]}
    command: /start.sh
  api:
    build: api
    restart: always
    ports: ["8000:8000"]
    command: serve --workers 3
