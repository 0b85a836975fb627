version: "2"

services:
  tables:
    image: example/tables
    container_name: tables
    volumes: ["./state/tables:/var/lib/tables"]
    environment: [PASSWORD=example]
  mail:
    image: example/mail
    depends_on: [tables]
    links: [tables]
    ports: ["9001:80"]
