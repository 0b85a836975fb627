services:
  mail:
    image: example/mail
    container_name: mail
    hostname: mail.example.org
    env_file: mail.env
    ports: ["25:25", "993:993"]
    volumes:
      - "./state/boxes/:/boxes/"
      - "./state/settings/:/settings/"
      - "/etc/localtime:/etc/localtime:ro"
    restart: always
    stop_grace_period: 1m
