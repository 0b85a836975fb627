services:
  proxy:
    image: example/proxy
    volumes: ["./proxy/site.conf:/tmp/site.conf"]
    environment: [UPSTREAM=api:9000]
    command: /bin/sh -c "render < /tmp/site.conf > /etc/site.conf && serve"
    ports: ["80:80"]
    depends_on: [api]
  api:
    build: {context: api, target: tools}
    stop_signal: SIGINT
    volumes: ["./api:/source"]
    depends_on: [documents]
  documents:
    image: example/documents
