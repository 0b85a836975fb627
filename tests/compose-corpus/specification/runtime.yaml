services:
  web:
    image: example/web
    runtime: nvidia
