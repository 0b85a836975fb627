services:
  web:
    image: example/web
    pid: host
