version: "3.7"

services:
  resolver:
    image: example/resolver
    ports: ["5054:5054/tcp", "5054:5054/udp"]
    restart: always
    networks: {names: {ipv4_address: 172.30.0.2}}
  filter:
    image: example/filter
    ports: ["53:53/tcp", "53:53/udp", "8080:80/tcp"]
    environment: ["UPSTREAM=172.30.0.2#5054"]
    volumes: ["/etc/filter/:/etc/filter/"]
    cap_add: [NET_ADMIN]
    depends_on: [resolver]
    networks: [names]

networks:
  names: {ipam: {config: [{subnet: 172.30.0.0/24}]}}
