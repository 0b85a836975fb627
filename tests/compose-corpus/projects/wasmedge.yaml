services:
  site:
    image: example/site
    ports: ["8090:80"]
    volumes: ["./site:/pages"]
  api:
    image: example/api
    platform: wasi/wasm
    build: {context: api/}
    ports: ["8080:8080"]
    restart: unless-stopped
    runtime: io.example.wasm.v1
  tables:
    image: example/tables
    environment: {PASSWORD: example}
