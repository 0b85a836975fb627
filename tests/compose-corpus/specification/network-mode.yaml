services:
  web:
    image: example/web
    network_mode: host
  other:
    image: example/web
    network_mode: none
