version: "3"

services:
  names:
    image: example/names
    container_name: names
    restart: always
    ports: ["9870:9870"]
    volumes: ["names:/names"]
    environment: [CLUSTER=example]
    env_file: [./cluster.env]
  blocks:
    image: example/blocks
    container_name: blocks
    volumes: ["blocks:/blocks"]
    environment: {AFTER: "names:9870"}
    env_file: [./cluster.env]

volumes:
  names:
  blocks:
