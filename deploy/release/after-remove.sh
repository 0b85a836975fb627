#!/bin/sh
set -e
case $1 in
  purge | 0)
    rm -f /etc/systemd/system/multi-user.target.wants/swarm.service
    # The state of a member can be the only copy of its cluster.
    if [ ! -e /var/lib/swarm/node.json ]; then
      rm -rf /var/lib/swarm/audit /var/lib/swarm/lock /usr/local/lib/swarm
      rmdir /var/lib/swarm 2>/dev/null || true
    fi
    ;;
esac
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
