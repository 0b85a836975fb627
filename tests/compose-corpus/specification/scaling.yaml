version: '3.7'

services:
  server:
    image: example/server
    ports:
      - 8080:8080
  client:
    image: example/client
    deploy:
      replicas: 4
