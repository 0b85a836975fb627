services:
  base:
    image: example/task
