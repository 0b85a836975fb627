services:
  chat:
    image: "${IMAGE:-example/chat}"
    restart: always
    environment: {METRICS: true}
    entrypoint: /bin/sh
    command: [-c, "for i in $(seq 1 30); do ready && break; done; serve"]
    expose: ["${PORT:-3000}"]
    ports: ["${BIND:-0.0.0.0}:${PUBLIC_PORT:-3000}:${PORT:-3000}"]
    logging: {driver: json-file}
