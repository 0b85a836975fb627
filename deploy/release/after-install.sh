#!/bin/sh
set -e
# add-users.sh
# dpkg passes the previous version, and rpm the number of installed versions. An upgrade does not start a stopped node.
case "$1:${2:-}" in
  configure: | 1:) action=restart ;;
  *) action=try-restart ;;
esac
if [ $action = restart ] && command -v systemctl >/dev/null; then systemctl --quiet enable swarm.service; fi
# `swarm upgrade` restarts the daemon itself.
if [ -d /run/systemd/system ] && [ -z "${SWARM_NO_RESTART:-}" ]; then
  systemctl daemon-reload
  systemctl $action swarm.service
fi
