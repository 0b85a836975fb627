cannot_run 'usermod' 'would change the users of this computer'
cannot_run 'swarm unlock  ' 'needs a restarted daemon, which the tests in locked.rs have'
block 'swarm.access=viewer' 's/worker-1/node2/; 1s/$/; eventually on 2 swarm node ls/'
prints Error on 2 swarm node ls
