# Services with the kinds of labels that ten published examples for Traefik use, at the same places. The names, the domains
# and the programs are different. Each server responds with its name, at / and at /api/. The password of admin is "test".
x-server: &server
  image: swarm-test-shell:1
  stop_signal: KILL # httpd ignores SIGTERM if it is the first process of a container
  entrypoint:
    - sh
    - -c
    - |
      for port; do
        mkdir -p /$$port/api
        echo "$$0:$$port" | tee /$$port/index.html >/$$port/api/index.html
        httpd -p $$port -h /$$port
      done
      exec sleep 100000

services:
  # 1. Traefik: "Docker Compose example"
  plain:
    <<: *server
    command: plain 80
    labels:
      traefik.enable: true
      traefik.http.routers.plain.rule: Host(`plain.example.com`)
      traefik.http.routers.plain.entrypoints: web

  # 2. Traefik: "Docker Compose with Let's Encrypt: TLS Challenge"
  secure:
    <<: *server
    command: secure 80
    labels:
      traefik.enable: true
      traefik.http.routers.secure.rule: Host(`secure.example.com`)
      traefik.http.routers.secure.entrypoints: websecure
      traefik.http.routers.secure.tls.certresolver: acme

  # 3. Traefik: "Exposing Services with Traefik on Docker Swarm", basic part
  site:
    <<: *server
    command: site 80
    deploy:
      labels:
        traefik.enable: "true"
        traefik.http.routers.site.rule: Host(`site.example.com`)
        traefik.http.routers.site.entrypoints: web,websecure
  site-api:
    <<: *server
    command: site-api 80
    deploy:
      labels:
        traefik.enable: "true"
        traefik.http.routers.site-api.rule: Host(`site.example.com`) && PathPrefix(`/api`)
        traefik.http.routers.site-api.entrypoints: web,websecure
        traefik.http.routers.site-api.service: backend
        traefik.http.services.backend.loadbalancer.server.port: 80

  # 4. The same guide, advanced part
  guarded:
    <<: *server
    command: guarded 80
    deploy:
      replicas: 2
      labels:
        traefik.enable: "true"
        traefik.http.routers.guarded.rule: Host(`guarded.example.com`)
        traefik.http.routers.guarded.entrypoints: web,websecure
        traefik.http.routers.guarded.tls.certresolver: acme
        traefik.http.routers.guarded.middlewares: hardening,office
        traefik.http.middlewares.hardening.headers.frameDeny: "true"
        traefik.http.middlewares.hardening.headers.sslRedirect: "true"
        traefik.http.middlewares.hardening.headers.browserXssFilter: "true"
        traefik.http.middlewares.hardening.headers.contentTypeNosniff: "true"
        traefik.http.middlewares.hardening.headers.stsIncludeSubdomains: "true"
        traefik.http.middlewares.hardening.headers.stsPreload: "true"
        traefik.http.middlewares.hardening.headers.stsSeconds: 600
        traefik.http.middlewares.office.ipallowlist.sourceRange: 127.0.0.1/32,10.0.0.0/8
        traefik.http.services.guarded.loadbalancer.sticky.cookie: "true"
        traefik.http.services.guarded.loadbalancer.sticky.cookie.name: replica
        traefik.http.services.guarded.loadbalancer.sticky.cookie.secure: "true"
        traefik.http.services.guarded.loadbalancer.sticky.cookie.httpOnly: "true"

  # 5. Traefik: the reference of the middleware "Chain". The labels for `enable` and `tls` replace settings of Traefik.
  chained:
    <<: *server
    command: chained 80
    labels:
      traefik.enable: true
      traefik.http.routers.chained.rule: Host(`chained.example.com`)
      traefik.http.routers.chained.tls: true
      traefik.http.routers.chained.service: chained
      traefik.http.routers.chained.middlewares: all
      traefik.http.middlewares.all.chain.middlewares: upgrade,addresses,people
      traefik.http.middlewares.upgrade.redirectscheme.scheme: https
      traefik.http.middlewares.addresses.ipallowlist.sourceRange: 192.0.2.7,127.0.0.1/32
      traefik.http.middlewares.people.basicauth.users: admin:$$apr1$$saltsalt$$NBMPZFGR7yazCdGvlWJji1
      traefik.http.services.chained.loadbalancer.server.port: 80

  # 6. dockerswarm.rocks: "Swarmprom". The service of Traefik defines a middleware for all others, and has no replicas.
  proxy:
    <<: *server
    deploy:
      replicas: 0
      labels:
        traefik.enable: "true"
        traefik.http.middlewares.to-https.redirectscheme.scheme: https
        traefik.http.middlewares.to-https.redirectscheme.permanent: "true"
  metrics:
    <<: *server
    command: metrics 9090
    deploy:
      labels:
        traefik.enable: "true"
        traefik.docker.network: public
        traefik.constraint-label: public
        traefik.http.routers.metrics-80.rule: Host(`metrics.example.com`)
        traefik.http.routers.metrics-80.entrypoints: http
        traefik.http.routers.metrics-80.middlewares: to-https
        traefik.http.routers.metrics-443.rule: Host(`metrics.example.com`)
        traefik.http.routers.metrics-443.entrypoints: https
        traefik.http.routers.metrics-443.tls: "true"
        traefik.http.routers.metrics-443.tls.certresolver: acme
        traefik.http.routers.metrics-443.middlewares: login
        traefik.http.middlewares.login.basicauth.users: admin:$$apr1$$saltsalt$$NBMPZFGR7yazCdGvlWJji1
        traefik.http.services.metrics.loadbalancer.server.port: 9090

  # 7. Full Stack FastAPI Template
  frontend:
    <<: *server
    command: frontend 8000
    labels:
      - traefik.enable=true
      - traefik.docker.network=public
      - traefik.constraint-label=public
      - traefik.http.services.${PROJECT:-app}-ui.loadbalancer.server.port=8000
      - traefik.http.routers.${PROJECT:-app}-ui-80.rule=Host(`app.${SITE:-example.com}`)
      - traefik.http.routers.${PROJECT:-app}-ui-80.entrypoints=http
      - traefik.http.routers.${PROJECT:-app}-ui-80.middlewares=to-https
      - traefik.http.routers.${PROJECT:-app}-ui-443.rule=Host(`app.${SITE:-example.com}`)
      - traefik.http.routers.${PROJECT:-app}-ui-443.entrypoints=https
      - traefik.http.routers.${PROJECT:-app}-ui-443.tls=true
      - traefik.http.routers.${PROJECT:-app}-ui-443.tls.certresolver=acme

  # 8. n8n: "Docker-Compose". No label names the port, which is the only one that the service publishes.
  flows:
    <<: *server
    command: flows 5678
    ports: ["127.0.0.1:28678:5678"]
    labels:
      traefik.enable: true
      traefik.http.routers.flows.rule: Host(`flows.example.com`)
      traefik.http.routers.flows.entrypoints: web,websecure
      traefik.http.routers.flows.tls: true
      traefik.http.routers.flows.tls.certresolver: acme
      traefik.http.routers.flows.middlewares: flows@docker
      traefik.http.middlewares.flows.headers.SSLRedirect: true
      traefik.http.middlewares.flows.headers.SSLHost: example.com
      traefik.http.middlewares.flows.headers.STSSeconds: 900
      traefik.http.middlewares.flows.headers.STSIncludeSubdomains: true
      traefik.http.middlewares.flows.headers.STSPreload: true
      traefik.http.middlewares.flows.headers.forceSTSHeader: true
      traefik.http.middlewares.flows.headers.browserXSSFilter: true
      traefik.http.middlewares.flows.headers.contentTypeNosniff: true

  # 9. Immich: "Reverse Proxy"
  photos:
    <<: *server
    command: photos 2283
    labels:
      traefik.enable: true
      traefik.http.routers.photos.rule: Host(`photos.example.com`)
      traefik.http.routers.photos.entrypoints: websecure
      traefik.http.services.photos.loadbalancer.server.port: 2283

  # 10. Portainer: "Deploying Portainer behind Traefik Proxy"
  console:
    <<: *server
    command: console 9000 8000
    labels:
      traefik.enable: true
      traefik.http.routers.console.rule: Host(`console.example.com`)
      traefik.http.routers.console.entrypoints: websecure
      traefik.http.routers.console.tls.certresolver: acme
      traefik.http.routers.console.service: console
      traefik.http.services.console.loadbalancer.server.port: 9000
      traefik.http.routers.agents.rule: Host(`agents.example.com`)
      traefik.http.routers.agents.entrypoints: websecure
      traefik.http.routers.agents.tls.certresolver: acme
      traefik.http.routers.agents.service: agents
      traefik.http.services.agents.loadbalancer.server.port: 8000
