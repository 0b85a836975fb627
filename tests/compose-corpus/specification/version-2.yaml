version: "2"
name: version-two

volumes:
  files:
    driver: local

networks:
  front: {}

services:
  web:
    image: example/web
    networks:
      - front
      - default
    volumes:
      - files:/files
