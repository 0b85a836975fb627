services:
  site:
    restart: unless-stopped
    environment: {PUBLIC_URL: "${PUBLIC_URL:-https://${NAME:-localhost}:${PORT:-443}}"}
    volumes: ["keys:/keys"]
    ports:
      - {name: secure, target: 443, published: "${PORT:-443}", protocol: tcp}
      - {name: quic, target: 443, published: "${PORT:-443}", protocol: udp}

volumes:
  keys:
