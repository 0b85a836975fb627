services:
  media:
    image: example/media
    container_name: media
    network_mode: host
    environment: [UPDATES=off]
    restart: always
    volumes: ["${FILMS}:/media/"]
