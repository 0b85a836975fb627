services:
  web:
    image: example/web
    env_file:
      - ./first.env
      - path: ./second.env
        format: raw
      - path: ./missing.env
        required: false
