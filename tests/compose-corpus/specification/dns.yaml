services:
  lists:
    image: example/web
    dns:
      - 10.0.0.2
      - 10.0.0.3
    dns_search: [one.example.com, two.example.com]
    extra_hosts:
      - "db:10.0.0.4"
      - "db:fd00::4"
  strings:
    image: example/web
    dns: 10.0.0.2
    dns_search: example.com
    extra_hosts:
      db: "10.0.0.4"
