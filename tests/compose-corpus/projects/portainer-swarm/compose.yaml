version: "3.3"

services:
  agent:
    image: example/agent
    environment: {PEERS: tasks.agent}
    volumes:
      - "/var/run/docker.sock:/var/run/docker.sock"
      - "/var/lib/docker/volumes:/var/lib/docker/volumes"
    networks: [agents]
    deploy: {mode: global, placement: {constraints: [node.platform.os == linux]}}
  console:
    image: example/console
    command: "-H tcp://tasks.agent:9001"
    volumes: ["console:/data"]
    networks: [agents, public]
    deploy:
      placement: {constraints: [node.role == manager]}
      labels: ["router.rule=Host(`${DOMAIN?missing}`)"]

networks:
  agents: {attachable: true}
  public: {external: true}

volumes:
  console:
