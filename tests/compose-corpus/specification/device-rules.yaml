services:
  web:
    image: example/web
    device_cgroup_rules:
      - 'c 10:200 rwm'
