version: "3"

services:
  house:
    container_name: house
    image: "example/house:stable"
    volumes:
      - /srv/house:/config
      - /etc/localtime:/etc/localtime:ro
    restart: unless-stopped
    privileged: true
    network_mode: host
