version: '3'

services:
  console:
    image: example/console:latest
    ports:
      - "9200"
    networks:
      - console-net
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock
    deploy:
      mode: replicated
      replicas: 1
      placement:
        constraints: [node.role == manager]

networks:
  console-net:
