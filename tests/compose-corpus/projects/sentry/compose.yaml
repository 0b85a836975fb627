x-restart: &restart
  restart: unless-stopped
x-pull: &pull
  pull_policy: never
x-healthy: &healthy
  condition: service_healthy
x-started: &started
  condition: service_started
x-check: &check
  interval: "$CHECK_INTERVAL"
  timeout: 2m
  retries: $CHECK_RETRIES
x-no-proxy: &no-proxy
  HTTP_PROXY: ""
  http_proxy: ""
x-tracker: &tracker
  <<: [*restart, *pull]
  image: tracker-local
  platform: ${PLATFORM:-}
  build:
    context: ./tracker
    args:
      - TRACKER_IMAGE
  depends_on:
    cache:
      <<: *healthy
    mail:
      <<: *started
  entrypoint: "/etc/tracker/start.sh"
  command: ["run", "site"]
  environment:
    TRACKER_CONF: "/etc/tracker"
    CA_FILE: &ca-file "/etc/ssl/ca.crt"
    TLS_ROOTS: *ca-file
    KEEP_DAYS:
    STATS_ADDRESS: "${STATS_ADDRESS:-}"
  volumes:
    - "tracker:/data"
    - "./tracker:/etc/tracker"
    - "./places:/places:ro"
x-consumer: &consumer
  image: "$EVENTS_IMAGE"
  command: consume
services:
  mail:
    <<: *restart
    image: example/mail
    environment:
      MAIL_NAME: ${MAIL_HOST:-}
      MAIL_USER:
  cache:
    <<: *restart
    image: "example/cache:8"
    healthcheck:
      <<: *check
      test: cache-cli ping | grep PONG
    volumes:
      - "cache:/data"
      - type: bind
        read_only: true
        source: ./cache.conf
        target: /etc/cache/cache.conf
    ulimits:
      nofile:
        soft: 10000
        hard: 10000
  columns:
    <<: [*restart, *pull]
    image: columns-local
    build:
      context: ./columns
      args:
        BASE: "example/columns:25"
    environment:
      MEMORY_SHARE: 0.3
    healthcheck:
      test: [
          "CMD-SHELL",
          # The client does not support exceptions for proxies.
          "http_proxy='' wget -q 'http://localhost:8100/' || exit 1",
        ]
  objects:
    <<: *restart
    image: "example/objects:4@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
    entrypoint: "objects"
    command: >-
        small
        -dir=/data
        -port=9400
    environment:
      <<: *no-proxy
      OBJECTS_KEY: tracker
  events:
    image: "$EVENTS_IMAGE"
    command: consume --wait-ms ${WAIT_MS:-300000}
    healthcheck:
      <<: *check
    profiles:
      - all-features
  # Many services with the same settings.
  events-01: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-02: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-03: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-04: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-05: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-06: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-07: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-08: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-09: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-10: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-11: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-12: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-13: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-14: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-15: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-16: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-17: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-18: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-19: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-20: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-21: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-22: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-23: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-24: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-25: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  events-26: { <<: [*restart, *pull, *consumer], healthcheck: *check }
  site:
    <<: *tracker
    ulimits:
      nofile:
        soft: 4096
        hard: 4096
    healthcheck:
      <<: *check
      test:
        - "CMD"
        - "python3"
        - "-c"
        - |
          import urllib.request
          urllib.request.urlopen('http://localhost:9000/health', timeout=5)
  proxy:
    <<: *restart
    ports:
      - "$LISTEN:80/tcp"
    image: "example/proxy:1"
    depends_on:
      - site
volumes:
  tracker:
    external: true
  cache:
    external: true
