# The application of redis.yaml with three web servers. Each of the ports 5000 to 5002 leads to all of them.
services:
  web:
    extends:
      file: redis.yaml
      service: web
    scale: 3
    ports: !override
      - "5000-5002:5000"

  redis:
    extends:
      file: redis.yaml
      service: redis

volumes:
  logvolume01:
    labels:
      swarm.volume.writers: many
