services:
  shop.web:
    image: example/web
    networks:
      - shop.example
networks:
  shop.example:
