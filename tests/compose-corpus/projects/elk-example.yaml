services:
  index:
    image: example/index
    container_name: idx
    environment: {cluster.kind: single, HEAP: "-Xmx256m"}
    ports: ["9200:9200"]
    healthcheck: {test: [CMD-SHELL, ready], retries: 3}
    networks: [search]
  shipper:
    image: example/shipper
    command: ship -f /rules/web.conf
    volumes: ["./rules/web.conf:/rules/web.conf", "./web.log:/logs/web.log"]
    ports: ["5000:5000/tcp", "5000:5000/udp"]
    depends_on: [index]
    networks: [search]

networks:
  search: {driver: bridge}
