services:
  web:
    image: example/web
    healthcheck:
      test: wget -q localhost
      interval: 20s
      timeout: 2s
      retries: 4
      start_period: 1m30s
      start_interval: 3s
  disabled:
    image: example/web
    healthcheck:
      disable: true
