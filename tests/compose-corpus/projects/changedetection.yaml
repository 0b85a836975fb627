services:
  watcher:
    image: example/watcher
    container_name: watcher
    hostname: watcher
    volumes: ["pages:/pages"]
    ports: ["127.0.0.1:5000:5000"]
    restart: unless-stopped

volumes:
  pages:
