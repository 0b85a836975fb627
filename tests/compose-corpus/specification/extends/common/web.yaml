services:
  web:
    extends:
      file: server.yaml
      service: server
    ports:
      - 8080:80
