services:
  web:
    image: example/web
    dns: ${DNS:-}
    platform: ${PLATFORM:-}
    user: ${WEB_USER:-}
