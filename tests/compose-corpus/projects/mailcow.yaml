services:
  resolver:
    image: example/resolver
    tty: true
    volumes: ["./resolver.conf:/etc/resolver.conf:ro,Z"]
    networks: {mail: {ipv4_address: "${PREFIX:-172.30.1}.254", aliases: [names]}}
  tables:
    image: example/tables
    stop_grace_period: 45s
    volumes: ["sockets:/run/tables:z"]
    ports: ["${TABLES_PORT:-127.0.0.1:13306}:3306"]
    networks: [mail]
  site:
    image: example/site
    dns: ["${PREFIX:-172.30.1}.254"]
    depends_on: {tables: {condition: service_started}}
    volumes: ["./site:/site:ro,z", "sockets:/run/tables:z"]
    ports: ["${BIND:-}:${PORT:-443}:${PORT:-443}"]
    networks: [mail]
  firewall:
    image: example/firewall
    privileged: true
    network_mode: host
    volumes: ["/lib/modules:/lib/modules:ro"]
  control:
    image: example/control
    security_opt: [label=disable]
    tmpfs: [/tmp]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    networks: [mail]

networks:
  mail:
    driver: bridge
    driver_opts: {com.docker.network.bridge.name: br-mail}
    enable_ipv6: ${IPV6:-true}
    ipam: {driver: default, config: [{subnet: "${PREFIX:-172.30.1}.0/24"}, {subnet: "fd00:1::/64"}]}

volumes:
  sockets:
