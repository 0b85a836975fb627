services:
  base:
    image: example/base
    command: "sleep 100"
    ulimits:
      nproc: 60000
      nofile:
        soft: 1000
        hard: 2000
  short-form:
    extends: base
  with-reset:
    extends: { service: base }
    command: !reset null
  from-file:
    extends:
      file: common/web.yaml
      service: web
    ports:
      - 8081:8080
