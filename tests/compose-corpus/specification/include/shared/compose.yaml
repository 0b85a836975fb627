services:
  store:
    image: example/store
    env_file: blue.env
    container_name: store-${COLOUR}
    volumes:
      - ./:/shared
