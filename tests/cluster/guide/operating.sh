cannot_run 'swarm upgrade --undo' 'needs systemd and a release, which tests/servers/lifecycle.sh has'
cannot_run 'swarm dashboard' 'opens a browser, which the tests in dashboard.rs control'
cannot_run 'swarm node reboot' 'reboots the machine, which tests/servers/reboot.sh does with virtual ones'
publish nginx
swarm service create -q --name web --constraint node.hostname==node2 nginx
block 'cluster.sock ps' 's/^/prints web.1 /'
echo 'correct horse battery staple' >passphrase
swarm backup --passphrase-file passphrase swarm-today.backup
swarm leave --force
block 'swarm restore' "s/$/ --advertise-addr $ADDRESS_1/" <passphrase
eventually prints 'web .* 1/1' swarm service ls
block '--force-new-cluster'
eventually prints 'web .* 1/1' swarm service ls
