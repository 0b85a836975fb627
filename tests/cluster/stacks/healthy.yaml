# The web server exits if the database does not respond, so it must not start before the database is healthy. This takes
# three seconds.
services:
  web:
    image: swarm-test-shell:1
    environment:
      VERSION: ${VERSION:-1}
    command:
      - sh
      - -c
      - |
        address=$$(nslookup database | awk '/^Address: / { print $$2; exit }')
        mkdir /www
        wget -q -O /www/orders "http://$$address:5432/orders" || exit 1
        echo "orders $$VERSION" > /www/index.html
        exec httpd -f -p 8080 -h /www
    healthcheck:
      test: wget -q -O /dev/null http://127.0.0.1:8080/
      interval: 1s
    stop_signal: KILL # httpd ignores SIGTERM if it is the first process of a container
    ports:
      - "8080:8080"
    deploy:
      # With `stop-first`, requests to a single replica fail if a busy engine needs more than 10 s to replace it.
      update_config: {order: start-first}
    depends_on:
      database:
        condition: service_healthy

  database:
    image: swarm-test-shell:1
    command: sh -c "sleep 3; echo 1 2 3 > /data/orders; exec httpd -f -p 5432 -h /data"
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:5432/orders"]
      interval: 1s
      retries: 10
    stop_signal: KILL
    volumes:
      - orders:/data

volumes:
  orders:
