cannot_run 'stack import' 'needs a project that Docker Compose runs, which the test in stacks/import.rs has'
publish nginx:1.27 nginx:1.28 postgres:17 example/api
block 'mkdir shop'
block 'swarm stack deploy'
eventually prints welcome curl -sS "http://$ADDRESS_2:8080/"
TAG=1.28 swarm stack deploy -q
block 'restores the last earlier revision'
prints nginx:1.27 swarm service ls
swarm service create -d --name db --health-cmd pg_isready --health-interval 1s postgres:17
swarm service create -d --name migrate --mode replicated-job example/api rake
block 'swarm.after='
printf 'FROM nginx:1.27\nCOPY page /usr/share/nginx/html/index.html\n' >Dockerfile
echo built >page
sed -i 's/image: nginx.*/build: ./' compose.yaml
block 'stack diff --build'
prints built curl -sS "http://$ADDRESS_2:8080/"
prints shop-web on 3 docker images
