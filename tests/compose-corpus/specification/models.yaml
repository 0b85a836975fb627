services:
  web:
    image: example/web
    models:
      - text

models:
  text:
    model: example/text-model
