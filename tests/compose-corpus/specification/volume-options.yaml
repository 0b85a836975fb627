services:
  web:
    image: example/web
    volumes:
      - type: image
        source: example/pages
        target: /pages
        image:
          subpath: public
      - type: bind
        source: /srv
        target: /srv
        bind:
          create_host_path: false
          selinux: z
