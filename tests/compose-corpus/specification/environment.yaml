services:
  mapping:
    image: example/web
    environment:
      COPIES: 2
      RATIO: 0.5
      EMPTY: ""
      UNSET:
      CACHE: "true"
    labels:
      com.example.owner: "Web team"
      com.example.floor: 4
      com.example.empty:
  list:
    image: example/web
    environment:
      - COPIES=2
      - EMPTY=
      - UNSET
    labels:
      - "com.example.owner=Web team"
      - "com.example.empty"
