services:
  web:
    image: example/web
    attach: false
    pull_policy: always
    platform: linux/amd64
    build:
      context: .
      args: { COLOUR: blue }
      cache_from: [example/web]
    develop:
      watch:
        - path: ./pages
          action: sync
          target: /pages
