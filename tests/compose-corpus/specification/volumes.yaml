services:
  web:
    image: example/web
    tmpfs: /run
    volumes:
      - /cache
      - files:/files:ro
      - /srv/pages:/pages
      - type: volume
        source: more-files
        target: /more-files
        volume:
          nocopy: true
      - type: bind
        source: /srv
        target: /srv
        bind:
          propagation: rslave
      - type: tmpfs
        target: /scratch
        tmpfs:
          size: 1000000

volumes:
  files:
  more-files:
    driver: example
    driver_opts:
      speed: "fast"
      copies: 1
    labels:
      owner: web
  named:
    name: "my-files"
  existing:
    external: true
  existing-with-name:
    external:
      name: other-files
