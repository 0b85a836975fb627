services:
  tables:
    image: example/tables:9
    command: '--old-passwords=on'
    volumes:
      - tables:/var/lib/tables
    restart: always
    environment:
      - TABLES_PASSWORD=letters
      - TABLES_NAME=blog
    expose:
      - 3300
      - 3301
  blog:
    image: example/blog:latest
    ports:
      - 8100:80
    restart: always
    environment:
      - BLOG_TABLES=tables
      - BLOG_PASSWORD=letters
volumes:
  tables:
