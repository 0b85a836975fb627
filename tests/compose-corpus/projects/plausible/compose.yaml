services:
  visits_tables:
    image: example/tables:16
    restart: always
    volumes:
      - tables:/var/lib/tables
    healthcheck:
      test: ["CMD-SHELL", "tables-ready"]
      start_period: 1m
  visits_events:
    image: example/columns:24
    restart: always
    volumes:
      - events:/var/lib/columns
      - ./columns/logs.xml:/etc/columns/logs.xml:ro
    ulimits:
      nofile:
        soft: 200000
        hard: 200000
  visits:
    image: example/visits:v3
    restart: always
    command: sh -c "/visits prepare && /visits serve"
    depends_on:
      visits_tables:
        condition: service_healthy
      visits_events:
        condition: service_started
    environment:
      - TMPDIR=/var/lib/visits/tmp
      - SITE_URL=${SITE_URL}
      - SITE_SECRET=${SITE_SECRET}
      # Optional
      - HTTP_PORT
      - HTTPS_PORT
      - MAIL_FROM

volumes:
  tables:
  events:
