services:
  web:
    image: example/web
    group_add:
      - mail
      - 1001
    annotations:
      com.example.owner: web
    domainname: example.com
