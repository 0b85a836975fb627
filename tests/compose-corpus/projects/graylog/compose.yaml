services:
  index:
    image: "${INDEX_IMAGE:-example/index}"
    hostname: index
    environment: {PEPPER: "${PEPPER:?set it in .env}"}
    ulimits: {memlock: {soft: -1, hard: -1}}
    ports: ["127.0.0.1:9200:9200/tcp"]
    volumes: ["index:/data"]
    networks: [logs]
    restart: on-failure
  server:
    image: example/server
    depends_on: {index: {condition: service_started}}
    entrypoint: "/init -- /start.sh"
    ports: ["127.0.0.1:5140:5140/udp", "127.0.0.1:9000:9000/tcp"]
    networks: [logs]

networks:
  logs: {driver: bridge}

volumes:
  index:
