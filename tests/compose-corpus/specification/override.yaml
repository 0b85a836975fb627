services:
  web:
    image: example/other
    environment:
      STAGE: live
    ports: !override
      - 8081:80
