publish postgres example/{shop,app,resolver,mail}
block 'example/shop'
eventually prints welcome curl -sS "http://$ADDRESS_3/"
block 'example/app'
eventually prints welcome swarm exec app wget -qO- http://db/
block 'example/resolver'
eventually prints welcome swarm exec mail wget -qO- http://172.30.0.53/
swarm service create -q --name web example/app
# Each command runs until the user ends it.
block 'swarm port-forward db' 's/$/ \&/'
eventually prints welcome curl -sS http://127.0.0.1:8080/
