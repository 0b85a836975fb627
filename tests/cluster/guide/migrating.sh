cannot_run 'docker swarm leave' "needs a cluster in Docker's own Swarm mode"
publish postgres
echo hunter2 >password.txt
block 'swarm service wait db'
prints hunter2 swarm exec db cat /run/secrets/db-password
