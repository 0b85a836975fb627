publish postgres
cat >compose.yaml <<'END'
name: shop
services:
  db:
    image: postgres
    volumes: ["data:/data"]
    deploy:
      placement: { constraints: [node.hostname==node1] }
      labels: { swarm.backup: "0 3 29 2 *", swarm.backup.mode: pause, swarm.backup.command: cat /data/app.ini, swarm.restore.command: cat >/data/app.ini }
volumes:
  data:
END
swarm stack deploy -q
data=$(folder_of 1 shop_data)
mkdir "$data/uploads" "$HOME/backups"
echo first >"$data/app.ini"
# Both targets are the same folder. `volumes::backups` tests S3.
target="s,/mnt/backups,$HOME/backups,; s,--s3 .*,--node node3 --folder $HOME/backups,"
backup_of() { swarm volume backups -q --target default "$1" | grep "^$1/.*$2"; }

block 'keygen' "$target"
# The machine of the test can have problems of its own, such as a disk that is nearly full.
block 'swarm doctor' 's/^swarm doctor/prints "problems? found" &/'
files=$(backup_of shop_data files.age)
echo second >"$data/app.ini"
block 'restore shop_data --key-file'
grep first "$data/app.ini"
kept=$(docker volume ls -q | grep replaced)
block 'shop_data-replaced' "s/shop_data-replaced-[0-9TZ]*/$kept/; s/BACKUP/\$(backup_of $kept files.age)/"
grep second "$data/app.ini"
block '--verify' "s,BACKUP,$files,"
grep first app.ini
test -d shop_data/uploads
block 'test_data' "s,BACKUP,$files,"
grep first "$(folder_of 2 test_data)/app.ini"

swarm stack rm
eventually swarm volume rm shop_data
# The node reports the removal with its next list of volumes.
eventually prints 'no task uses' swarm volume restore shop_data --key-file backup.key
swarm volume target rm offsite
block 'backups --target offsite' "$target"
grep first "$data/app.ini"
swarm stack deploy -q
swarm volume backup -q --mode command shop_data
dump=$(backup_of shop_data dump.age)
echo third >"$data/app.ini"
block 'swarm stack deploy' "s,BACKUP,$dump,"
grep first "$data/app.ini"
block 'age -d' "s,BACKUP.files.age,$HOME/backups/$files,; s,BACKUP.dump.age,$HOME/backups/$dump,; s/sudo //"
grep first shop_data/app.ini
grep first shop.dump

swarm stack rm
eventually swarm volume rm shop_data
sed -i 's/node.hostname==node1/node.hostname!=node3/' compose.yaml
swarm node update --availability pause node1
eventually prints 'no task uses' swarm volume restore shop_data --key-file backup.key
swarm stack deploy -q
swarm node update --availability active node1
echo fourth >"$(folder_of 2 shop_data)/app.ini"
swarm volume backup -q shop_data
on 2 ip link set eth0 down
eventually prints 'node2 +Down' swarm node ls
block '--node-is-off'
grep fourth "$data/app.ini"
