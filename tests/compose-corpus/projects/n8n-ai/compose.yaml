x-flow: &flow
  image: example/flow
  environment: [KEY, "MODEL=${MODEL:-model:11434}"]
  env_file: [{path: .env, required: true}]

services:
  load:
    <<: *flow
    entrypoint: /bin/sh
    command: [-c, "import /examples"]
    volumes: ["./examples:/examples"]
  flow:
    <<: *flow
    ports: ["5678:5678"]
    volumes: ["flow:/state", "./shared:/shared"]
    depends_on: {load: {condition: service_completed_successfully}}
  model:
    image: example/model
    profiles: [gpu]
    deploy:
      resources: {reservations: {devices: [{driver: nvidia, count: 1, capabilities: [gpu]}]}}

volumes:
  flow:
