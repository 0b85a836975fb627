version: "3.7"

services:
  tunnel:
    image: example/tunnel
    container_name: tunnel
    cap_add: [NET_ADMIN, SYS_MODULE]
    environment: [SUBNET=10.20.0.0]
    volumes: ["/srv/tunnel:/config", "/usr/src:/usr/src", "/lib/modules:/lib/modules"]
    ports: ["51820:51820/udp"]
    sysctls: [net.ipv4.ip_forward=1]
    restart: unless-stopped
