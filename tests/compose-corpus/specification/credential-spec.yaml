services:
  web:
    image: example/web
    credential_spec:
      config: account
configs:
  account:
    file: ./files/greeting.txt
