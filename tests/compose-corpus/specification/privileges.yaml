services:
  web:
    image: example/web
    cap_add: [NET_ADMIN]
    cap_drop: [ALL]
    security_opt:
      - label=type:web_t
    sysctls:
      net.core.somaxconn: 512
      net.ipv4.tcp_syncookies: 0
