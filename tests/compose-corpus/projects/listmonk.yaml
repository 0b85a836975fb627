x-login: &login
  USER: &user letters

services:
  letters:
    image: example/letters
    container_name: letters_app
    hostname: letters.example.com
    ports: ["9000:9000"]
    depends_on: [tables]
    command: [sh, -c, "install && serve"]
    environment: {TABLES_USER: *user, TABLES_PORT: 5432, ADMIN: "${ADMIN:-}"}
    volumes: ["./pictures:/pictures:rw"]
  tables:
    image: example/tables
    ports: ["127.0.0.1:5432:5432"]
    environment: {<<: *login}
    healthcheck: {test: [CMD-SHELL, ready]}
    volumes: [{type: volume, source: tables, target: /var/lib/tables}]

volumes:
  tables:
