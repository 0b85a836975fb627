services:
  console:
    image: example/console
    container_name: console
    command: -H unix:///var/run/docker.sock
    ports: ["9000:9000"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock", "console:/data"]
    restart: always

volumes:
  console:
