services:
  guard.index:
    image: example/index
    hostname: guard.index
    container_name: single-guard.index
    ports: ["9200:9200"]
    ulimits: {memlock: {soft: -1, hard: -1}}
    healthcheck: {test: [CMD, ready]}
    volumes: ["index:/data", "./keys/index.pem:/keys/index.pem"]
  guard.server:
    image: example/server
    hostname: guard.server
    restart: always
    depends_on: {guard.index: {condition: service_healthy}}
    ports: ["1514:1514", "514:514/udp"]
    volumes: ["rules:/rules", "./keys/server.pem:/keys/server.pem"]

volumes:
  index:
  rules:
