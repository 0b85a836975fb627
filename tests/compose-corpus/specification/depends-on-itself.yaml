services:
  a:
    image: example/a
    depends_on:
      - a
