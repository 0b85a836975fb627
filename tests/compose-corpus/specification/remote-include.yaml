include:
  - https://github.com/example/shop.git

services:
  web:
    image: example/web
