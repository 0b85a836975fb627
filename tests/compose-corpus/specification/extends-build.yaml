services:
  web:
    extends: base
  base:
    build:
      context: https://github.com/example/shop.git
