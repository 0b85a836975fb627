services:
  web:
    image: example/web
    logging:
      driver: syslog
      options:
        syslog-address: "udp://10.0.0.2:514"
