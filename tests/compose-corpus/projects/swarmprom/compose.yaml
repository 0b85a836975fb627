version: "3.3"

networks:
  net:
    driver: overlay
    attachable: true

volumes:
    samples: {}
    charts: {}

configs:
  proxy_config:
    file: ./proxy/proxy.conf

services:
  machines:
    image: example/machines
    networks:
      - net
    environment:
      - NODE_ID={{.Node.ID}}
    volumes:
      - /proc:/host/proc:ro
      - /:/rootfs:ro
    command:
      - '--procfs=/host/proc'
      - '--skip=^/(proc|run)$$'
    deploy:
      mode: global
      resources:
        limits:
          memory: 100M
        reservations:
          memory: 50M
  charts:
    image: example/charts
    networks:
      - net
    environment:
      - CHARTS_USER=${CHARTS_USER:-admin}
    volumes:
      - charts:/var/lib/charts
    deploy:
      mode: replicated
      replicas: 1
      placement:
        constraints:
          - node.role == manager
  proxy:
    image: example/proxy
    ports:
      - "3950:3000"
    networks:
      - net
    configs:
      - source: proxy_config
        target: /etc/proxy/proxy.conf
    deploy:
      mode: global
