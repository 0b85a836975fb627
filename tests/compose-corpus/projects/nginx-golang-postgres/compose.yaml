services:
  api:
    build: {context: api, target: tools}
    secrets: [login]
    depends_on: {tables: {condition: service_healthy}}
  tables:
    image: example/tables
    restart: always
    user: tables
    secrets: [login]
    volumes: ["tables:/var/lib/tables"]
    expose: [5432]
    healthcheck: {test: [CMD, ready]}
  proxy:
    image: example/proxy
    volumes: [{type: bind, source: ./proxy/site.conf, target: /etc/site.conf, read_only: true}]
    ports: ["80:80"]
    depends_on: [api]

volumes:
  tables:

secrets:
  login: {file: login.txt}
