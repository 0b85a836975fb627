services:
  router:
    image: example/router:2
    command: --source=docker --listen.web=:80
    ports:
      # Requests from users.
      - "8300:80"
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock
    depends_on:
      - greeter
  greeter:
    build: greeter
    labels:
      - "router.enable=true"
      - "router.rules.greeter=Path(`/hello`)"
