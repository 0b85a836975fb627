version: "3.2"

services:
  registry:
    image: example/registry
    ports: ["2181:2181"]
  broker:
    image: example/broker
    ports: [{target: 9094, published: 9094, protocol: tcp, mode: host}]
    environment: {NAME_COMMAND: "docker info | head -1"}
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
