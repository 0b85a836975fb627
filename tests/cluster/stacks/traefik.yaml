# The settings of Traefik's guide "Setup Traefik Proxy in Docker Swarm" (traefik/traefik: docs/content/setup/swarm.md).
services:
  traefik:
    image: traefik:v3.4
    networks: [traefik_proxy]
    ports:
      - {target: 80, published: 80, protocol: tcp, mode: host}
      - {target: 443, published: 443, protocol: tcp, mode: host}
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro", "./certs:/certs:ro", "./dynamic:/dynamic:ro"]
    command:
      - --entrypoints.web.address=:80
      - --entrypoints.web.http.redirections.entrypoint.to=websecure
      - --entrypoints.web.http.redirections.entrypoint.scheme=https
      - --entrypoints.web.http.redirections.entrypoint.permanent=true
      - --entrypoints.websecure.address=:443
      - --entrypoints.websecure.http.tls=true
      - --providers.file.filename=/dynamic/tls.yaml
      - --providers.swarm.endpoint=unix:///var/run/docker.sock
      - --providers.swarm.watch=true
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.network=traefik_traefik_proxy
      - --api.dashboard=true
      - --api.insecure=false
      - --log.level=INFO
      - --accesslog=true
      - --metrics.prometheus=true
    deploy:
      mode: replicated
      replicas: 1
      placement: {constraints: [node.role == manager]}
      labels:
        traefik.enable: "true"
        traefik.http.routers.dashboard.rule: Host(`dashboard.swarm.localhost`)
        traefik.http.routers.dashboard.entrypoints: websecure
        traefik.http.routers.dashboard.service: api@internal
        traefik.http.routers.dashboard.tls: "true"
        traefik.http.routers.dashboard.middlewares: dashboard-auth@swarm
        traefik.http.middlewares.dashboard-auth.basicauth.users: admin:$$apr1$$saltsalt$$NBMPZFGR7yazCdGvlWJji1 # the password is "test"
        traefik.http.services.traefik.loadbalancer.server.port: 8080
  whoami:
    image: traefik/whoami
    networks: [traefik_proxy]
    deploy:
      labels:
        traefik.enable: "true"
        traefik.http.routers.whoami.rule: Host(`whoami.swarm.localhost`)
        traefik.http.routers.whoami.entrypoints: websecure
        traefik.http.routers.whoami.tls: "true"
        traefik.http.services.whoami.loadbalancer.server.port: 80
networks:
  traefik_proxy: {driver: overlay, attachable: true}
