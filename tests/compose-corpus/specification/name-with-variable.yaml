name: shop-${STAGE:-test}-eu
services:
  web:
    image: example/web
