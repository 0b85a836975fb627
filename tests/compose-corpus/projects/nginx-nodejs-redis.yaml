services:
  counter:
    image: example/counter
    ports: ["6379:6379"]
  left:
    build: ./site
    restart: on-failure
    hostname: left
    ports: ["81:5000"]
  right:
    build: ./site
    restart: on-failure
    hostname: right
    ports: ["82:5000"]
  proxy:
    build: ./proxy
    ports: ["80:80"]
    depends_on: [left, right]
