include:
  - include-cycle.yaml

services:
  a:
    image: example/a
