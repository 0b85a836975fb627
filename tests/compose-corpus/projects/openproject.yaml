x-restart: &restart
  restart: unless-stopped

x-planner: &planner
  <<: *restart
  image: example/planner:${RELEASE:-14}
  volumes: ["${FILES:-files}:/files"]

services:
  proxy:
    image: example/proxy
    build: {context: ./proxy, args: {UPSTREAM: site}}
    ports: ["${PORT:-8080}:80"]
    depends_on: [site]
  site:
    <<: *planner
    command: ./serve
    labels: [heal=true]
    healthcheck: {test: [CMD, fetch, "localhost${PREFIX:-}/ready"]}
  healer:
    image: example/healer
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    environment: {INTERVAL: 30}
  seed:
    <<: *planner
    command: ./seed
    restart: on-failure

volumes:
  files:
