services:
  web:
    image: example/web
    volume:
      - /cache
