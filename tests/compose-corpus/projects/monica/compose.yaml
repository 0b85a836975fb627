version: "3.9"

services:
  contacts:
    image: example/contacts
    build: ./contacts
    depends_on: [tables]
    env_file: .env
    ports: ["80:80"]
    volumes: ["files:/files"]
    restart: always
  tables:
    image: example/tables
    environment: [RANDOM_PASSWORD=true]
    volumes: ["tables:/var/lib/tables"]

volumes:
  files: {driver: local}
  tables: {driver: local}
