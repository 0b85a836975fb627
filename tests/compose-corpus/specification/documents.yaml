services:
  web:
    image: example/web
---
services:
  web:
    image: example/other
