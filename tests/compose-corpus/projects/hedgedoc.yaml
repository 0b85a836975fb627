version: "3"

services:
  tables:
    image: example/tables
    environment: [PASSWORD=example]
    volumes: ["tables:/var/lib/tables"]
    networks: {back: }
    restart: always
  notes:
    image: example/notes
    volumes: ["pictures:/pictures"]
    ports: ["3000:3000"]
    networks: {back: }
    depends_on: [tables]

networks:
  back:

volumes:
  tables:
  pictures:
