services:
  router:
    image: example/router
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    command: [--source=docker]
  tables:
    image: example/tables
    healthcheck: {test: [CMD-SHELL, ready]}
    volumes: ["tables:/var/lib/tables"]
    environment: ["PASSWORD=${PASSWORD:?missing}"]
  api:
    image: example/api
    build: {context: ., dockerfile: api/Dockerfile}
    depends_on: {tables: {condition: service_healthy, restart: true}}
    labels: ["router.rule=Host(`${DOMAIN:-localhost}`)"]

volumes:
  tables:
