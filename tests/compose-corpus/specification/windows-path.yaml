services:
  web:
    image: example/web
    volumes:
      - type: bind
        source: C:\files\web
        target: /web
      - ./pages:/pages
