version: "3.7"

services:
  updater:
    container_name: updater
    build: {context: ./, dockerfile: images/Dockerfile.dev}
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    ports: ["8080:8080"]
    command: --interval 10 sample
  metrics:
    image: example/metrics
    volumes: ["./metrics/:/etc/metrics/", "metrics:/data"]
    ports: ["9090:9090"]
  sample:
    image: example/sample
    container_name: sample
    labels: {updater.after: metrics}

volumes:
  metrics: {}
