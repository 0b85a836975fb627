services:
  web:
    image: example/web
    use_api_socket: true
