services:
  ballot:
    build:
      context: ./ballot
      target: develop
    depends_on:
      queue:
        condition: service_healthy
    healthcheck:
      test: ["CMD", "wget", "-q", "http://localhost"]
      interval: 20s
      timeout: 4s
      retries: 2
      start_period: 5s
    volumes:
      - ./ballot:/srv/app
    ports:
      - "7000:80"
    networks:
      - outside
      - inside
  results:
    build: ./results
    entrypoint: node --inspect main.js
    depends_on:
      store:
        condition: service_healthy
    ports:
      - "7001:80"
      - "127.0.0.1:9300:9300"
    networks:
      - outside
      - inside
  queue:
    image: example/queue:4
    healthcheck:
      test: /checks/queue.sh
      interval: "4s"
    networks:
      - inside
  store:
    image: example/store:12
    environment:
      STORE_USER: "voter"
    volumes:
      - "ballots:/var/lib/store"
      - "./checks:/checks"
    healthcheck:
      test: /checks/store.sh
      interval: "4s"
    networks:
      - inside
  fill:
    build: ./fill
    profiles: ["fill"]
    depends_on:
      ballot:
        condition: service_healthy
    networks:
      - outside
    restart: "no"

volumes:
  ballots:

networks:
  outside:
  inside:
