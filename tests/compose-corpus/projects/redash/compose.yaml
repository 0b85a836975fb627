x-queries: &queries
  image: example/queries
  depends_on: [tables]
  env_file: settings
  restart: always

services:
  site:
    <<: *queries
    command: serve
    ports: ["5000:5000"]
    environment: {WORKERS: 4}
  tables:
    image: example/tables
    volumes: ["/opt/queries/tables:/var/lib/tables"]
  proxy:
    image: example/proxy
    ports: ["80:80"]
    links: ["site:queries"]
