services:
  cache:
    image: example/cache
    volumes: ["cache:/data"]
    command: [serve, --save, "60"]
    restart: always
    read_only: true
  translations:
    image: example/translations
    depends_on: [cache]
    volumes: ["texts:/texts"]
    env_file: [./settings]
    read_only: true
    tmpfs: [/run, /tmp]

volumes:
  cache: {}
  texts: {}
