include:
  - lifecycle.yaml

services:
  single:
    image: example/other
