services:
  prepare:
    image: example/prepare
    deploy: {restart_policy: {condition: none}}
    entrypoint: [sh, -c]
    command: ["configure --tables $$TABLES"]
    environment: {TABLES: tables}
    volumes: ["sites:/sites"]
    networks: [office]
  api:
    image: example/api
    deploy: {restart_policy: {condition: on-failure}}
    volumes: ["sites:/sites"]
    depends_on: {prepare: {condition: service_completed_successfully}}
    networks: [office]
  site:
    image: example/site
    depends_on: [api]
    environment: {TIMEOUT: 120}
    volumes: ["sites:/sites"]
    ports: ["8080:8080"]
    networks: [office]
  tables:
    image: example/tables
    healthcheck: {test: ready}
    volumes: ["tables:/var/lib/tables"]
    networks: [office]

volumes:
  sites:
  tables:

networks:
  office: {driver: bridge}
