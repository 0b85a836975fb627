services:
  with-network:
    image: example/a
    network_mode: "service:other"
  with-ipc:
    image: example/a
    ipc: "service:other"
  other:
    image: example/b
