version: '3.9'
x-default-logging: &logging
  driver: "json-file"
  options:
    max-size: "4m"
    max-file: "2"

networks:
  default:
    name: telemetry-shop
    driver: bridge

services:
  ads:
    image: ${IMAGES}:${VERSION}-ads
    container_name: ads
    build:
      context: ./
      dockerfile: ./src/ads/Dockerfile
      cache_from:
        - ${IMAGES}:${VERSION}-ads
    deploy:
      resources:
        limits:
          memory: 300M
    restart: always
    ports:
      - "${ADS_PORT}"
    environment:
      - ADS_PORT
      - TRACES
      - SERVICE_NAME=ads
    depends_on:
      - collector
    logging: *logging
  shop:
    image: ${IMAGES}:${VERSION}-shop
    environment:
      - ADS_ADDRESS
    depends_on:
      ads:
        condition: service_started
    logging: *logging
  collector:
    image: example/collector:0.6
    command: [ "--config=/etc/collector.yml" ]
    ports:
      - "4300"          # receives traces
      - "4301:4301"
    logging: *logging
  tests:
    image: ${IMAGES}:${VERSION}-tests
    profiles:
      - tests
    depends_on:
      - shop
