version: "3"

services:
  browser:
    image: example/browser
    shm_size: 2gb
    depends_on: [hub]
    environment: [HUB=hub]
  hub:
    image: example/hub
    container_name: hub
    ports: ["4442:4442", "4444:4444"]
