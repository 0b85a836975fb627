services:
  web:
    image: example/web
    networks:
      front:
        driver_opts:
          speed: fast
        gw_priority: 1
        interface_name: eth1
        mac_address: "02:42:ac:11:00:02"
        link_local_ips:
          - fe80::2

networks:
  front:
    enable_ipv4: true
    enable_ipv6: true
    ipam:
      options:
        speed: fast
      config:
        - subnet: 10.9.0.0/16
          ip_range: 10.9.1.0/24
          gateway: 10.9.0.1
          aux_addresses:
            printer: 10.9.0.2
