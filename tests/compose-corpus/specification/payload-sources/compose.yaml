services:
  web:
    image: example/web
    secrets:
      - source: password
        mode: "0440"
    configs: [settings, colour]

secrets:
  password:
    environment: PASSWORD
configs:
  settings:
    content: |
      colour: blue
  colour:
    environment: COLOUR
