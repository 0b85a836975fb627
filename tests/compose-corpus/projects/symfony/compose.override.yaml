services:
  site:
    image: "${PREFIX:-}site-dev"
    build: {context: ., target: development}
    volumes: ["./:/source", "./server/site.conf:/etc/site.conf:ro", /source/cache]
    extra_hosts: ["host.docker.internal:host-gateway"]
    tty: true
