services:
  web:
    image: example/web
    container_name: shop
    links:
      - store
      - store:database
    external_links:
      - mail_1:mail
  store:
    image: example/store
    restart: on-failure:3
