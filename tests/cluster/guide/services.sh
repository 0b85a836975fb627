publish nginx nginx:1.27
block '-p 8080:80 nginx'
block 'nginx:1.27'
prints nginx:1.27 swarm service ls
block '--health-cmd'
# The script has no terminal.
block 'swarm exec -it' 's/ -it / -i /'
block 'rake db:migrate' 's/ -it / -i /'
mkdir site
echo copied >site/index.html
block 'swarm cp'
test -e nginx/access.log
eventually prints copied curl -sS "http://$ADDRESS_2:8080/"
