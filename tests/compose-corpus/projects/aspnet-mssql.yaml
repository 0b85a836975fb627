services:
  site:
    build: source/site
    ports: ["8000:80"]
  tables:
    image: example/tables
    restart: always
    environment: {ACCEPT: "Y", PASSWORD: example_1}
    healthcheck: {test: [CMD-SHELL, "query 'select 1' || exit 1"], interval: 5s, start_period: 5s}
