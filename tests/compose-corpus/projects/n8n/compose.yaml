volumes:
  tables:
  flow:

x-flow: &flow
  restart: always
  image: example/flow:${FLOW_VERSION}
  environment:
    - FLOW_TABLES=tables
    - FLOW_TABLES_PASSWORD=${TABLES_PASSWORD}
  volumes:
    - flow:/var/lib/flow
  depends_on:
    tables:
      condition: service_healthy

services:
  tables:
    image: example/tables:18
    restart: always
    environment:
      - TABLES_USER
      - TABLES_PASSWORD
      # Keep the folder
      - TABLES_FOLDER=/var/lib/tables
    volumes:
      - tables:/var/lib/tables
      - ./create-user.sh:/start.d/create-user.sh
    healthcheck:
      test: ['CMD-SHELL', 'tables-ready -h localhost -U ${TABLES_USER}']
      interval: 4s
  flow:
    <<: *flow
    ports:
      - 5600:5600
  flow-worker:
    <<: *flow
    command: worker
    depends_on:
      - flow
