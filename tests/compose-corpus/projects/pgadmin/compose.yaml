services:
  tables:
    image: example/tables
    container_name: tables
    environment: ["PASSWORD=${TABLES_PASSWORD}"]
    ports: ["5432:5432"]
    restart: always
  console:
    image: example/console
    container_name: console
    environment: ["MAIL=${CONSOLE_MAIL}"]
    ports: ["5050:80"]
    restart: always
