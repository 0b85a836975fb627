services:
  tables:
    restart: always
    image: example/tables:14
    shm_size: 128mb
    networks:
      - backstage
    healthcheck:
      test: ['CMD', 'tables-ready', '-U', 'social']
    volumes:
      - ./tables:/var/lib/tables
    environment:
      - 'TABLES_TRUST=all'
  site:
    image: example/social:v4
    restart: always
    env_file: .env.social
    command: site --config config/site.conf
    networks:
      - stage
      - backstage
    healthcheck:
      test: ['CMD-SHELL',"wget -q -O- localhost:3100/health | grep -q 'UP' || exit 1"]
    ports:
      - '127.0.0.1:3100:3100'
    depends_on:
      - tables
    volumes:
      - ./uploads:/social/uploads
  jobs:
    image: example/social:v4
    restart: always
    env_file: .env.social
    command: jobs
    depends_on:
      - tables
    networks:
      - stage
      - backstage
    healthcheck:
      test: ['CMD-SHELL', "pgrep -f '[j]obs' || false"]

networks:
  stage:
  backstage:
    internal: true
