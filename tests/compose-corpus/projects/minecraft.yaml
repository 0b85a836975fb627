services:
  game:
    image: example/game
    ports: ["25565:25565"]
    environment: {LICENSE: "TRUE"}
    deploy: {resources: {limits: {memory: 1.5G}}}
    volumes: ["~/worlds:/data"]
