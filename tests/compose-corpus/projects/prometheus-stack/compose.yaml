version: "3.7"

services:
  metrics:
    image: example/metrics
    volumes: ["./metrics/:/etc/metrics/", "metrics:/data"]
    ports: ["9090:9090"]
    deploy:
      placement: {constraints: [node.role==manager]}
      restart_policy: {condition: on-failure}
  machine:
    image: example/machine
    volumes: ["/proc:/host/proc:ro", "/:/host/files:ro", "/var/run:/var/run:rw"]
    command: [--skip, "^/(sys|proc)($$|/)"]
    ports: ["9100:9100"]
    deploy: {mode: global}
  charts:
    image: example/charts
    depends_on: [metrics]
    ports: ["3000:3000"]
    volumes: ["./charts/:/etc/charts/"]
    env_file: [./charts.env]
    user: "472"

volumes:
  metrics: {}
