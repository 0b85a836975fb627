services:
  proxy:
    build: {context: proxy/, dockerfile: Dockerfile}
    networks: [front]
    depends_on: {catalog: {condition: service_healthy}}
    ports: ["0.0.0.0:${PUBLIC_PORT}:443"]
  catalog:
    build: {context: catalog/, args: ["ZONE=${ZONE}"]}
    networks: [front, back]
    env_file: [.env]
    volumes: ["files:/files"]
    restart: unless-stopped
    healthcheck: {test: [CMD, ready]}
  tables:
    build: {context: tables/}
    networks: [back]
    environment: [ZONE]
    volumes: ["tables:/var/lib/tables"]

volumes:
  files:
  tables:

networks:
  front:
  back: {internal: true}
