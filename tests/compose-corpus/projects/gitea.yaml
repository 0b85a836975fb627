services:
  forge:
    image: example/forge
    restart: always
    environment: [TABLES=tables:5432]
    volumes: ["repositories:/data"]
    ports: ["3000:3000"]
  tables:
    image: example/tables
    restart: always
    volumes: ["tables:/var/lib/tables"]
    expose: [5432]

volumes:
  repositories:
  tables:
