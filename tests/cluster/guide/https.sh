publish nginx
for name in shop hello; do swarm service create -d --name $name nginx; done
get() { curl -sS -m 20 --connect-to "::$ADDRESS_2:" "$@"; }

# No certificate authority is reachable. `https::acme` tests the orders.
block 'swarm http ls'
eventually prints welcome get --insecure https://shop.example.com
block 'hello.test' "s/NODE_ADDRESS/$ADDRESS_3/; s/^curl/eventually prints welcome &/"
block '--dns-program'
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out fullchain.pem \
  -subj /CN=shop.example.com -addext subjectAltName=DNS:shop.example.com
block 'fullchain.pem'
eventually prints welcome get --cacert fullchain.pem https://shop.example.com:8443
block '--trusted-proxies'
block '--traefik-labels'
swarm service create -d --name old --label traefik.enable=true --label 'traefik.http.routers.old.rule=Host(`old.test`)' \
  --label traefik.http.services.old.loadbalancer.server.port=80 nginx
eventually prints welcome get -L --insecure http://old.test:8080
block 'swarm entry --address' 's/192.168.1.100/10.77.0.200/; s/^/eventually /'
eventually prints welcome curl -sS -m 20 -L --insecure --connect-to ::10.77.0.200: http://old.test:8080
block 'swarm entry --program' 's,/etc/swarm/entry-cloudflare.sh,/bin/true,; s/^/eventually /'
