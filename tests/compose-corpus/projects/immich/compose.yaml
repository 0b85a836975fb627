#
# Comments at the start
#

name: photos

services:
  photos-server:
    container_name: photos_server
    image: example/photos:${PHOTOS_VERSION:-release}
    # extends:
    #   file: video.yaml
    volumes:
      - ${PHOTOS}:/data
      - /etc/localtime:/etc/localtime:ro
    env_file:
      - .env
    ports:
      - '2300:2300'
    depends_on:
      - cache
      - tables
    restart: always
    healthcheck:
      disable: false
  cache:
    container_name: photos_cache
    image: example/cache:8@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
    healthcheck:
      test: cache-cli ping || exit 1
    restart: always
  tables:
    container_name: photos_tables
    image: example/tables:14
    environment:
      TABLES_PASSWORD: ${TABLES_PASSWORD}
      TABLES_ARGUMENTS: '--checksums'
    volumes:
      - ${TABLES_FOLDER}:/var/lib/tables
      - models:/models
    shm_size: 128mb
    restart: always

volumes:
  models:
