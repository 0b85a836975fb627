x-folders: &folders
  - ./state/settings:/settings:z
  - ./state/media:/media:z

services:
  tables:
    image: example/tables
    volumes: ["tables:/var/lib/tables"]
    healthcheck: {test: "ping --user=$$USER"}
    networks: [default]
  site:
    image: example/site
    links: ["tables:sql"]
    ports: ["8080:80"]
    volumes: *folders
    env_file: [.site_env]
    depends_on: {tables: {condition: service_healthy}}
  timer:
    image: example/timer
    links: ["tables:sql"]
    volumes: *folders
    environment: [ROLE=timer]

volumes:
  tables:

networks:
  default: {name: "${COMPOSE_PROJECT_NAME}-net"}
