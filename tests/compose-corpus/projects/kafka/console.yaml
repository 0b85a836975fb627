services:
  console:
    image: example/console
    ports: ["8080:8080"]
    volumes: ["console:/data"]
