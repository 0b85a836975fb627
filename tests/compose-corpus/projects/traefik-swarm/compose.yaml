version: "3.3"

services:
  router:
    image: example/router
    ports: ["80:80", "443:443"]
    deploy:
      placement: {constraints: [node.labels.public.keys == true]}
      labels: ["router.rule=Host(`${DOMAIN?missing}`)"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro", "keys:/keys"]
    command: [--source=swarm, "--mail=${MAIL?missing}"]
    networks: [public]

volumes:
  keys:

networks:
  public: {external: true}
