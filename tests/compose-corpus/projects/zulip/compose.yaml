services:
  tables:
    image: example/tables
    restart: unless-stopped
    secrets: [chat__tables]
    volumes: ["tables:/var/lib/tables:rw"]
    attach: false
  chat:
    image: example/chat
    build: {context: .}
    ports: [{name: mail, target: 25, published: 25, app_protocol: smtp}]
    secrets: [chat__tables]
    ulimits: {nofile: {soft: 100000, hard: 200000}}
    depends_on: [tables]

volumes:
  tables:
