services:
  owner:
    image: example/owner
    restart: on-failure
    user: "0"
    volumes: ["${FOLDER:-documents}:/data:rw"]
    entrypoint: 'sh -c "chown $(id -u $$OWNER) /data"'
  documents:
    image: example/documents
    depends_on: [owner]
    user: "${OWNER:-1001}"
    volumes: ["${FOLDER:-documents}:/data:rw"]
    ports: ["${BIND:-127.0.0.1}:27017:27017"]

volumes:
  documents: {driver: local}
