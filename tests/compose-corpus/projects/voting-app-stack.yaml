version: "3.9"

services:
  queue:
    image: example/queue:4
    networks:
      - outside
  store:
    image: example/store:12
    environment:
      STORE_USER: "voter"
    volumes:
      - ballots:/var/lib/store
    networks:
      - inside
  ballot:
    image: example/ballot
    ports:
      - 7000:80
    networks:
      - outside
    deploy:
      replicas: 3
  counter:
    image: example/counter
    networks:
      - outside
      - inside
    deploy:
      replicas: 2

networks:
  outside:
  inside:

volumes:
  ballots:
