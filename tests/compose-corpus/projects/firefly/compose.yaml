services:
  ledger:
    image: example/ledger
    hostname: ledger
    container_name: money_ledger
    restart: always
    volumes: ["receipts:/receipts"]
    env_file: .env
    networks: [money]
    ports: ["80:8080"]
    depends_on: [tables]
  tables:
    image: example/tables
    env_file: .tables.env
    volumes: ["tables:/var/lib/tables"]
    networks: [money]
  timer:
    image: example/timer
    env_file: .env
    command: [sh, -c, "schedule --token $$TOKEN"]
    networks: [money]

volumes:
  receipts:
  tables:

networks:
  money: {driver: bridge}
