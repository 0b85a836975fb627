services:
  lists:
    image: example/web
    command: ["serve", "--port", "80"]
    entrypoint: [/start.sh, --wait]
    hostname: web
    user: web
    working_dir: /web
    init: true
    stdin_open: true
    tty: true
    stop_signal: SIGUSR2
    stop_grace_period: 40s
    isolation: default
  strings:
    image: example/web
    command: serve --port 80
    entrypoint: /start.sh --wait
    init: false
