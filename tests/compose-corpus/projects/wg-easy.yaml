services:
  tunnel:
    image: example/tunnel
    container_name: tunnel
    networks: {tunnel: {ipv4_address: 10.40.0.40, ipv6_address: "fd00:2::28"}}
    volumes: ["keys:/keys", "/lib/modules:/lib/modules:ro"]
    ports: ["51820:51820/udp", "51821:51821/tcp"]
    cap_add: [NET_ADMIN, SYS_MODULE]
    sysctls: [net.ipv4.ip_forward=1, net.ipv6.conf.all.forwarding=1]

volumes:
  keys:

networks:
  tunnel:
    driver: bridge
    enable_ipv6: true
    ipam: {driver: default, config: [{subnet: 10.40.0.0/24}, {subnet: "fd00:2::/64"}]}
