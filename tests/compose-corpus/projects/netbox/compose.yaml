services:
  site: &site
    image: example/site:${RELEASE:-4}
    env_file: site.env
    user: "site:root"
    depends_on: [queue]
    healthcheck: {test: ready, start_period: 1m}
    volumes: ["./settings:/settings:z,ro", "media:/media:rw"]
  worker:
    <<: *site
    command: [work]
    depends_on: {site: {condition: service_healthy}}
  queue:
    image: example/queue
    command: [sh, -c, "serve --password $$PASSWORD"]
    env_file: site.env

volumes:
  media: {driver: local}
