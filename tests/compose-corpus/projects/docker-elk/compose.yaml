services:
  prepare:
    profiles: [prepare]
    build: {context: prepare/}
    init: true
    network_mode: "service:index"
    depends_on: [index]
  index:
    build: {context: index/, args: {RELEASE: "${RELEASE}"}}
    volumes: ["./index/settings.yml:/etc/settings.yml:ro,Z", "index:/data:Z"]
    environment: {PASSWORD: "${PASSWORD:-}"}
    ports: ["9200:9200"]
    networks: [search]
    restart: unless-stopped
  shipper:
    build: {context: shipper/}
    volumes: ["./shipper/rules:/rules:ro,Z"]
    ports: ["50000:50000/tcp", "50000:50000/udp"]
    networks: [search]
    depends_on: [index]

networks:
  search: {driver: bridge}

volumes:
  index:
