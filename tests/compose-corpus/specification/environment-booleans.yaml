services:
  web:
    image: example/web
    environment:
      CACHE: true
      DEBUG: false
