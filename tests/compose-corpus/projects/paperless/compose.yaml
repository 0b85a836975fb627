services:
  queue:
    image: docker.io/example/queue:8
    restart: unless-stopped
    volumes:
      - queue:/data
  paper:
    image: ghcr.io/example/paper:latest
    restart: unless-stopped
    depends_on:
      - queue
      - convert
    ports:
      - "8900:8000"
    volumes:
      - documents:/srv/documents
      - ./inbox:/srv/inbox
    env_file: paper.env
    environment:
      PAPER_QUEUE: queue://queue:6300
      PAPER_CONVERT: 1
  convert:
    image: docker.io/example/convert:8.2
    command:
      - "convert"
      - "--allow-list=file:///tmp/.*"
volumes:
  queue:
  documents:
