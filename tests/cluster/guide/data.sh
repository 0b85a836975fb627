publish nginx
mkdir conf
echo original >conf/settings.ini
cat >compose.yaml <<'END'
name: shop
services:
  db: { image: nginx, volumes: ["data:/data"] }
volumes:
  data:
END
only_on 1 swarm stack deploy -q
swarm exec shop_db touch /data/rows
runs_on() { eventually prints shop_db on "$1" docker ps; }
has_rows() { eventually swarm exec shop_db ls /data/rows; }
is_empty() { eventually swarm exec shop_db test ! -e /data/rows; }
node_of_db() { swarm service ps -f desired-state=running --format '{{.Node}}' shop_db | head -1 | tr -dc 1-3; }

block 'volume clone'
test -e "$(folder_of 3 test_data)/rows"
block 'volume move'
runs_on 2
swarm volume move -q shop_data --to node1
swarm node update --availability pause node3
block '--move-volumes'
runs_on 2
swarm node update --availability active node3

on 2 swarm leave
eventually swarm node rm node2
on 2 swarm join --advertise-addr "$ADDRESS_2" --token "$(swarm join-token -q worker)" "$ADDRESS_1:2377"
block 'recover --all'
has_rows

swarm service update -q --label-add swarm.copy=5s shop_db
eventually prints 'standby, copied' swarm volume ls
delete_data() {
  node=$(node_of_db)
  swarm service scale -q shop_db=0
  eventually on "$node" docker volume rm shop_data
  "$@"
  swarm service scale -d shop_db=1
  eventually prints 'volume recover' swarm service ps --no-trunc shop_db
}
put_files() { on "$node" docker volume create shop_data && touch "$(folder_of "$node" shop_data)/rows"; }
# The commands are alternatives.
block 'volume accept' '1s/.*/delete_data; eventually &; has_rows/; 2s/.*/delete_data put_files; &; has_rows/; 3s/.*/delete_data; &; is_empty/'

start_again_on_node2() {
  swarm stack rm
  for node in 1 2 3; do
    if prints "^shop_data +node$node" swarm volume ls; then eventually swarm volume rm shop_data --node "node$node"; fi
  done
  only_on 2 swarm stack deploy -q
  swarm exec shop_db touch /data/rows
}
turn_off() {
  on "$1" ip link set eth0 down
  eventually prints "node$1 +Down" swarm node ls
}
swarm node update --availability active node1
start_again_on_node2
swarm node update --availability pause node1
swarm service update -q --label-add swarm.copy=5s shop_db
eventually prints 'standby, copied' swarm volume ls
turn_off 2
block '--node-is-off'
runs_on 3
has_rows
turn_off 3
swarm node update --availability active node1
block 'volume release shop_data'
runs_on 1
is_empty

swarm stack rm
printf 'name: shop\nservices:\n  web: { image: nginx, volumes: ["./conf:/etc/app"] }\n' >compose.yaml
swarm stack deploy -q
swarm exec shop_web sh -c 'echo changed >/etc/app/settings.ini'
eventually prints shop_web swarm volume ls
block 'swarm cp' "s,COPY,$(swarm volume ls | awk '/shop_web/ { print $1 }'),"
prints changed swarm exec shop_web cat /etc/app/settings.ini
