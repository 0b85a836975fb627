services:
  console:
    image: example/console
    restart: unless-stopped
    ports: ["5001:5001"]
    volumes:
      - "/var/run/docker.sock:/var/run/docker.sock"
      - "./state:/state"
      - "/opt/projects:/opt/projects"
    environment: [PROJECTS=/opt/projects]
