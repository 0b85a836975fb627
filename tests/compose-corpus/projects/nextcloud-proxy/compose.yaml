services:
  tables:
    image: example/tables
    restart: always
    volumes: ["tables:/var/lib/tables:Z"]
    env_file: [tables.env]
  files:
    image: example/files
    volumes: ["files:/files:z"]
    env_file: [tables.env]
    depends_on: [tables]
  site:
    image: example/site
    volumes: ["./site.conf:/etc/site.conf:ro", "files:/files:z,ro"]
    networks: [edge, default]
  proxy:
    build: ./proxy
    ports: ["80:80", "443:443"]
    labels: [example.proxy]
    volumes: ["keys:/keys:z,ro", "/var/run/docker.sock:/tmp/docker.sock:z,ro"]
    networks: [edge]
  certificates:
    image: example/certificates
    volumes: ["keys:/keys:z", "/var/run/docker.sock:/var/run/docker.sock:z,ro"]
    networks: [edge]

volumes:
  tables:
  files:
  keys:

networks:
  edge:
