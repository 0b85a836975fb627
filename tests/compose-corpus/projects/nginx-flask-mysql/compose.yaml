services:
  tables:
    image: example/tables
    command: "--login=plain"
    restart: always
    healthcheck: {test: [CMD-SHELL, 'ping --password="$$(cat /run/secrets/login)"']}
    secrets: [login]
    volumes: ["tables:/var/lib/tables"]
    networks: [back]
    expose: [3306]
  api:
    build: {context: api, target: tools}
    secrets: [login]
    ports: ["8000:8000"]
    networks: [back, front]
    depends_on: {tables: {condition: service_healthy}}
  proxy:
    build: proxy
    ports: ["80:80"]
    depends_on: [api]
    networks: [front]

volumes:
  tables:

secrets:
  login: {file: login.txt}

networks:
  back:
  front:
