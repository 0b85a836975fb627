x-owner: web
x-nested:
  - colour: blue

services:
  web:
    image: example/web
    x-owner: web
  x-store:
    image: example/store
