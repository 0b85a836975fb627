services:
  web:
    image: example/web
    environment:
      CACHE: ["yes"]
