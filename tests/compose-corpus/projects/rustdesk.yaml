version: "3"

services:
  directory:
    image: example/directory
    container_name: directory
    ports: ["21116:21116", "21116:21116/udp"]
    command: "find -r relay.example.com:21117"
    volumes: ["./state:/state"]
    networks: [desk]
    depends_on: [relay]
    restart: unless-stopped
  relay:
    image: example/relay
    ports: ["21117:21117"]
    volumes: ["./state:/state"]
    networks: [desk]

networks:
  desk: {external: false}
