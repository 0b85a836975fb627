# Text before the start of the document
---
x-jobs:
  &jobs
  image: ${JOBS_IMAGE:-example/jobs:3.0}
  env_file:
    - ${JOBS_ENV_FILE:-.env}
  environment:
    &jobs-environment
    JOBS__CORE__RUNNER: Queue
    JOBS__QUEUE__URL: queue://:@queue:6300/0
    JOBS__CORE__EXAMPLES: 'true'
    _EXTRA_PACKAGES: ${_EXTRA_PACKAGES:-}
  volumes:
    - ${JOBS_FOLDER:-.}/jobs:/opt/jobs/jobs
    - ${JOBS_FOLDER:-.}/logs:/opt/jobs/logs
  user: "${JOBS_UID:-50000}:0"
  depends_on:
    &jobs-dependencies
    queue:
      condition: service_healthy

services:
  queue:
    image: example/queue:7
    expose:
      - 6300
    healthcheck:
      test: ["CMD", "queue-cli", "ping"]
      interval: 10s
      retries: 50
    restart: always

  jobs-api:
    <<: *jobs
    command: api
    ports:
      - "8600:8080"
    restart: always
    depends_on:
      <<: *jobs-dependencies
      jobs-init:
        condition: service_completed_successfully

  jobs-worker:
    <<: *jobs
    command: queue worker
    healthcheck:
      test: ["CMD-SHELL", 'jobs ping -d "queue@$${HOSTNAME}" || jobs ping']
      interval: 30s
    environment:
      <<: *jobs-environment
      SIGNALS_TO_GROUP: "0"
    depends_on:
      <<: *jobs-dependencies
      jobs-api:
        condition: service_healthy
      jobs-init:
        condition: service_completed_successfully

  jobs-init:
    <<: *jobs
    entrypoint: /bin/bash
    command:
      - -c
      - |
        free=$$(($$(getconf PAGES) * 4 / 1024))
        for folder in logs jobs; do
          mkdir -p "/opt/jobs/$${folder}" && chown ${JOBS_UID} "/opt/jobs/$$folder"
        done
        echo "$${free} MB are free"
    user: "0:0"

  jobs-cli:
    <<: *jobs
    profiles:
      - debug
    command:
      - bash
      - -c
      - jobs
