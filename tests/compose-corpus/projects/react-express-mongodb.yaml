services:
  site:
    build: {context: site, target: development}
    ports: ["3000:3000"]
    stdin_open: true
    volumes: ["./site:/source", /source/packages]
    restart: always
    networks: [front]
    depends_on: [api]
  api:
    build: {context: api, target: development}
    volumes: ["./api:/source", /source/packages]
    networks: [front, back]
    expose: [3000]
  documents:
    image: example/documents
    volumes: ["documents:/data"]
    networks: [back]

networks:
  front:
  back:

volumes:
  documents:
