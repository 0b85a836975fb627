version: "3"

services:
  resolver:
    image: example/resolver
    volumes: ["./resolver:/etc/resolver"]
    networks: {private: {ipv4_address: 10.30.0.200}}
  tunnel:
    image: example/tunnel
    ports: ["51820:51820/udp"]
    cap_add: [NET_ADMIN, SYS_MODULE]
    sysctls: [net.ipv4.ip_forward=1]
    volumes: ["./tunnel:/config"]
  console:
    image: example/console
    network_mode: "service:tunnel"
    volumes: ["./tunnel:/config"]
  filter:
    image: example/filter
    dns: [127.0.0.1, "${UPSTREAM}"]
    networks: {private: {ipv4_address: 10.30.0.100}}

networks:
  private: {ipam: {driver: default, config: [{subnet: 10.30.0.0/24}]}}
