version: "3.7"
services:
  server:
    image: example/server
    secrets:
      - source: greeting
        target: /files/greeting.txt

secrets:
  greeting:
    file: ./files/greeting.txt
