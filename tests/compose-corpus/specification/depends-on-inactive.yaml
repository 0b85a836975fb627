services:
  web:
    image: example/web
    depends_on: [debugger]
  debugger:
    image: example/debugger
    profiles: [debug]
