services:
  web:
    image: example/web
    volumes_from:
      - files
  files:
    image: example/files
    volumes:
      - /files
