services:
  web:
    image: example/web
    depends_on:
      store:
        condition: service_healthy
        restart: true
      setup:
        condition: service_completed_successfully
      debugger:
        condition: service_started
        required: false
  store:
    image: example/store
  setup:
    image: example/setup
  debugger:
    image: example/debugger
    profiles: [debug]
