version: "2.4"

services:
  reader:
    image: example/reader
    build: {context: "https://example.com/reader.git#stable", dockerfile: images/Dockerfile-small}
    container_name: reader
    hostname: reader
    restart: unless-stopped
    logging: {options: {max-size: 5m}}
    volumes: ["feeds:/feeds"]
    environment: {PROXIES: 172.16.0.0/12}

volumes:
  feeds:
