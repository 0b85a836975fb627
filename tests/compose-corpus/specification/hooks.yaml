services:
  web:
    image: example/web
    pre_start:
      - command: ["prepare"]
        user: root
    post_start:
      - command: warm-up
    pre_stop:
      - command: drain
        environment:
          - FAST=yes
