services:
  console:
    image: example/console
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    ports: ["888:8080"]
    healthcheck: {test: [CMD, ready]}
    networks: [inner]
    deploy:
      resources: {limits: {cpus: "0.50", memory: 1024M}}
      placement: {constraints: [node.role == manager]}
  documents:
    image: example/documents
    volumes: ["documents:/data"]
    networks: [inner]
    deploy: {resources: {reservations: {cpus: "0.15", memory: 128M}}}
  agent:
    image: example/agent
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    networks: [inner]
    deploy: {mode: global, labels: {console.agent: "true"}}

networks:
  inner: {driver: overlay}

volumes:
  documents: {driver: local}
