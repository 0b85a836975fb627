services:
  web:
    image: example/web
    environment: [STAGE=test, COLOUR=blue]
    ports:
      - 8080:80
