services:
  mounted:
    image: example/web
    devices:
      - /dev/video0:/dev/video1:rw
      - /dev/fuse
      - source: /dev/sda
        target: /dev/sdb
        permissions: r
  gpus:
    image: example/web
    gpus: all
  reserved:
    image: example/web
    deploy:
      resources:
        reservations:
          devices:
            - driver: nvidia
              capabilities: ["gpu"]
              count: all
