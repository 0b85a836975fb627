services:
  web:
    image: example/web
    networks:
      front:
        aliases:
          - shop
          - www
      back:
        ipv4_address: 10.9.0.10
      plain:

networks:
  front:
    driver: overlay
    attachable: true
    driver_opts:
      mtu: 1400
    labels:
      zone: front
  back:
    internal: true
    ipam:
      driver: default
      config:
        - subnet: 10.9.0.0/16
  plain:
  existing:
    external: true
  existing-with-name:
    external:
      name: other-network
