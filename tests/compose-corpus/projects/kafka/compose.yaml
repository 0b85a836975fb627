services:
  registry:
    image: example/registry
    hostname: registry
    container_name: registry
    ports: ["2181:2181"]
    environment: {ID: 1}
  broker:
    image: example/broker
    hostname: broker
    ports: ["9092:9092"]
    environment: {PUBLIC: "${HOST_ADDRESS:-127.0.0.1}:9092"}
    depends_on: [registry]
  connector:
    image: example/connector
    volumes: ["./plugins:/plugins"]
    command: [sh, -c, "install && run"]
  console:
    hostname: console
    extends: {service: console, file: console.yaml}

volumes:
  console:
