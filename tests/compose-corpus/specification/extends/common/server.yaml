services:
  server:
    image: example/server
    env_file: server.env
    volumes:
      - ${PAGES:-./pages}:/pages:ro
