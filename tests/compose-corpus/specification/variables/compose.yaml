services:
  web:
    image: example/web
    ports:
      - ${PORT}:80
    environment:
      - STAGE
      - COLOUR=${COLOUR-blue}
