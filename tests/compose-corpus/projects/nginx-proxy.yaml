services:
  proxy:
    image: example/proxy
    container_name: proxy
    ports: ["80:80"]
    volumes: ["/var/run/docker.sock:/tmp/docker.sock:ro"]
  greeter:
    image: example/greeter
    environment: [PUBLIC_NAME=greeter.example]
