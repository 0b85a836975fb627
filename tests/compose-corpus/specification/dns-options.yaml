services:
  web:
    image: example/web
    dns_opt:
      - ndots:2
    extra_hosts:
      db:
        - "10.0.0.4"
        - "10.0.0.5"
