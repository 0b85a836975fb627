version: "3.7"
services:
  server:
    image: example/server
    volumes:
      - ./files/greeting.txt:/files/greeting.txt
