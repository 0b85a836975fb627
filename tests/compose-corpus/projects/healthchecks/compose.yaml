services:
  tables:
    image: example/tables
    volumes: ["tables:/var/lib/tables"]
    environment: [PASSWORD=$PASSWORD]
  site:
    build: {context: .., dockerfile: images/Dockerfile}
    env_file: [.env]
    ports: ["8000:8000"]
    depends_on: [tables]
    command: sh -c 'sleep 1 && serve'

volumes:
  tables:
