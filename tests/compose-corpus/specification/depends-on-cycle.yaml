services:
  a:
    image: example/a
    depends_on:
      - b
  b:
    image: example/b
    depends_on:
      - c
  c:
    image: example/c
    depends_on:
      - a
