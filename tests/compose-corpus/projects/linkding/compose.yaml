services:
  bookmarks:
    image: example/bookmarks
    container_name: "${NAME:-bookmarks}"
    ports: ["${PORT:-9090}:9090"]
    volumes: ["${FOLDER:-./state}:/state"]
    env_file: [.env]
    restart: unless-stopped
