publish nginx
for node in 3 2 1; do on $node swarm leave --force; done
block 'swarm join --token' "s/10.0.0.1/$ADDRESS_1/; s/SWMTKN-1-…/\$(swarm join-token -q worker)/; s/^swarm join .*/on 2 &; on 3 &/"
eventually prints Leader on 3 swarm node ls
block '-p 8080:80 nginx' "s/10.0.0.1/$ADDRESS_1/; s/^curl/prints welcome &/"
