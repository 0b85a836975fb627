publish nginx postgres
echo hunter2 | swarm secret create db-password -
echo 'server {}' | swarm config create site -
block 'uid=70'
prints '^70 400$' swarm exec db stat -Lc '%u %a' /run/secrets/db-password
block 'conf.d/site.conf nginx'
prints server swarm exec web cat /etc/nginx/conf.d/site.conf
