services:
  tables:
    image: example/tables
    command: --packet=64MB
    restart: always
    volumes: ["tables:/var/lib/tables:Z"]
    environment: ["PASSWORD=${PASSWORD}"]
  statistics:
    image: example/statistics
    depends_on: [tables]
    volumes: ["pages:/pages:z"]
  proxy:
    image: example/proxy
    volumes: ["pages:/pages:z,ro", "./site.conf:/etc/site.conf:z,ro"]
    ports: ["8080:80"]

volumes:
  tables:
  pages:
