version: '3.7'

services:
  single:
    image: example/server
