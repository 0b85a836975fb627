services:
  tables:
    image: example/tables
    environment: [PASSWORD=example]
    volumes: ["tables:/var/lib/tables"]
  wiki:
    image: example/wiki
    depends_on: [tables]
    volumes: ["pictures:/srv/pictures", "attachments:/srv/attachments"]
    ports: ["8080:8080"]

volumes:
  tables:
  pictures:
  attachments:
