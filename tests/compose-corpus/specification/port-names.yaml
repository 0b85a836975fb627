services:
  web:
    image: example/web
    ports:
      - name: web
        target: 80
        published: "8080"
        host_ip: 127.0.0.1
        app_protocol: http
