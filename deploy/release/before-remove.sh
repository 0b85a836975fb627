#!/bin/sh
set -e
case $1 in remove | 0) ;; *) exit 0 ;; esac
if [ -d /run/systemd/system ]; then systemctl stop swarm-upgrade.service swarm.service; fi
if [ -e /var/lib/swarm/node.json ]; then
  echo "This machine still belongs to a cluster. Its tasks keep running, and its state stays in /var/lib/swarm."
  echo "To remove them, install the package again, and run: swarm uninstall"
fi
