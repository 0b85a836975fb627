x-flags: &flags
  DESIGN_FLAGS: enable-mail disable-checks

x-address: &address
  DESIGN_ADDRESS: http://localhost:9100

x-size: &size
  DESIGN_BODY_MAX: 300000000

networks:
  design:

volumes:
  design_files:

services:
  design-site:
    image: "example/design-site:${DESIGN_VERSION:-latest}"
    restart: always
    ports:
      - 9100:8080

    volumes:
      - design_files:/srv/files

    depends_on:
      - design-server

    networks:
      - design

    environment:
      << : [*flags, *size]

  design-server:
    image: "example/design-server:${DESIGN_VERSION:-latest}"
    restart: always
    depends_on:
      design-tables:
        condition: service_healthy
    networks:
      - design
    environment:
      << : [*flags, *address, *size]

      DESIGN_STATISTICS: true
      DESIGN_MAIL_PORT: 1025
      DESIGN_MAIL_USER:
      DESIGN_MAIL_TLS: false

  design-tables:
    image: "example/tables:15"
    restart: always
    stop_signal: SIGINT
    healthcheck:
      test: ["CMD-SHELL", "tables-ready"]
      interval: 3s
    networks:
      - design

  design-mail:
    image: example/mail:latest
    expose:
      - '1025'
    ports:
      - "1080:1080"
    networks:
      - design
