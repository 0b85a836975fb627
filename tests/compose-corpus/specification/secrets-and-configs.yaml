services:
  web:
    image: example/web
    secrets:
      - key
      - source: password
        target: web-password
        uid: '100'
        gid: '100'
        mode: 0440
    configs:
      - settings

secrets:
  key:
    file: ./files/greeting.txt
    labels:
      owner: web
  password:
    external: true
configs:
  settings:
    name: web-settings
    file: ./files/greeting.txt
    x-owner: web
  existing-with-name:
    external:
      name: other-settings
