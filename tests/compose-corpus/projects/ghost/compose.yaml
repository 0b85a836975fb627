---
services:
  proxy:
    image: example/proxy:2
    restart: always
    ports:
      - "${HTTP_PORT:-8901}:80"
    environment:
      DOMAIN: ${DOMAIN:?DOMAIN is required}
      STATISTICS: ${STATISTICS:-https://statistics.example.com}
    volumes:
      - ./proxy:/etc/proxy
    depends_on:
      - news
    networks:
      - news_network
  news:
    image: example/news:${NEWS_VERSION:-6}
    restart: always
    env_file:
      - .env
    environment:
      url: https://${DOMAIN:?DOMAIN is required}
      admin__url: ${ADMIN_DOMAIN:+https://${ADMIN_DOMAIN}}
    volumes:
      - ${UPLOADS:-./data/news}:/var/lib/news
    depends_on:
      tables:
        condition: service_healthy
      statistics-copy:
        condition: service_completed_successfully
        required: false
    networks:
      - news_network
  tables:
    image: example/tables:8
    restart: always
    environment:
      TABLES_PASSWORD: ${TABLES_PASSWORD:?TABLES_PASSWORD is required}
    healthcheck:
      test: tables-admin ping -p$$TABLES_PASSWORD
      interval: 1s
      start_period: 30s
      start_interval: 10s
      retries: 120
    networks:
      - news_network
  statistics-login:
    build:
      context: ./statistics
      dockerfile: Dockerfile
    profiles: [statistics]
    tty: false
    restart: no
  statistics-copy:
    image: example/news:${NEWS_VERSION:-6}
    command: >
      sh -c "
        cp -r /srv/statistics /data;
        echo 'Copied';
      "
    depends_on:
      statistics-login:
        condition: service_completed_successfully
    profiles: [statistics]

networks:
  news_network:
