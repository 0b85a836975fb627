version: '3.7'

services:
  server:
    image: example/server
    ports:
      - 8080:8080/tcp
      - target: 5000
        published: 5000
        protocol: udp
        mode: host
