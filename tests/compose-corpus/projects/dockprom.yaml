services:
  metrics:
    image: example/metrics
    container_name: metrics
    volumes: ["./metrics:/etc/metrics", "metrics:/data"]
    command: ["--keep=200h"]
    restart: unless-stopped
    expose: [9090]
    networks: [monitoring]
    labels: {group: monitoring}
  machine:
    image: example/machine
    volumes: ["/proc:/host/proc:ro", "/:/host/files:ro"]
    command: ["--skip=^/(sys|proc)($$|/)"]
    networks: [monitoring]
  containers:
    image: example/containers
    privileged: true
    devices: ["/dev/kmsg:/dev/kmsg"]
    volumes: ["/var/run:/var/run:ro", "/var/lib/docker:/var/lib/docker:ro"]
    networks: [monitoring]
  proxy:
    image: example/proxy
    ports: ["3000:3000"]
    volumes: ["./proxy:/etc/proxy"]
    environment: ["HASH=${HASH:-$2a$14$0example}"]
    networks: [monitoring]

networks:
  monitoring: {driver: bridge}

volumes:
  metrics: {}
