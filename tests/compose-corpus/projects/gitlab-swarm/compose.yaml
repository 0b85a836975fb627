services:
  tables:
    image: example/tables
    restart: always
    volumes: ["/srv/forge/tables:/var/lib/tables:Z"]
    environment: [PASSWORD=example]
  forge:
    image: example/forge
    depends_on: [tables]
    ports: ["10080:80"]
    volumes: ["/srv/forge/repositories:/data:Z"]
    configs: [settings]
    secrets: [logins]

configs:
  settings: {file: ./settings.txt}

secrets:
  logins: {file: ./logins.txt}
