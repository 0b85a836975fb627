services:
  files:
    image: example/files:httpd
    restart: always
    ports:
      - 8200:80
    volumes:
      - files:/srv/files
    networks:
      - to-cache
      - to-tables
    environment:
      - CACHE=cache
      - TABLES=tables
  cache:
    image: example/cache:small
    restart: always
    networks:
      - to-cache
    expose:
      - 6300
  tables:
    image: example/tables:9
    command: --isolation=COMMITTED --log-format=ROW
    restart: always
    volumes:
      - tables:/var/lib/tables
    networks:
      - to-tables
volumes:
  files:
  tables:
networks:
  to-cache:
  to-tables:
