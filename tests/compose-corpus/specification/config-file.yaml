version: "3.7"
services:
  server:
    image: example/server
    configs:
      - source: greeting
        target: /files/greeting.txt

configs:
  greeting:
    file: ./files/greeting.txt
