services:
  web:
    image: example/web
    ports:
      - "8080:80"
      - "8081:81/udp"
      - 82
      - "8083-8085:83-85"
      - "8086-8088:86"
      - target: 90
        published: 8090
        protocol: tcp
        mode: host
    expose:
      - "3000"
      - 4000
