services:
  metrics:
    image: example/metrics
    container_name: metrics
    command:
      - '--config=/etc/metrics/metrics.yml'
    ports:
      - 9900:9900
    restart: unless-stopped
    volumes:
      - ./metrics:/etc/metrics
      - samples:/samples
  charts:
    image: example/charts
    container_name: charts
    ports:
      - 3900:3000
    restart: unless-stopped
    environment:
      - CHARTS_USER=viewer
    volumes:
      - ./charts:/etc/charts/sources
volumes:
  samples:
