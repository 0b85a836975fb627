services:
  machine:
    image: example/machine
    container_name: machine
    volumes: ["/proc:/host/proc:ro", "/:/host/files:ro"]
    command: ["--skip=^/(sys|proc)($$|/)"]
    restart: unless-stopped
    network_mode: host
    labels: {group: monitoring}
  containers:
    image: example/containers
    privileged: true
    devices: ["/dev/kmsg:/dev/kmsg"]
    volumes: ["/var/run:/var/run:ro", "/cgroup:/cgroup:ro"]
    network_mode: host
