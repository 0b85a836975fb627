services:
  proxy:
    image: example/proxy
    depends_on: [chat]
    volumes: ["${PROXY_FOLDER}:/etc/proxy:ro", "challenges:/challenges"]
    ports: ["${PORT}:443"]
  chat:
    ports: ["${CALLS}:${CALLS}/udp", "${CALLS}:${CALLS}/tcp"]

volumes:
  challenges: {name: challenges}

networks:
  default: {name: chat}
