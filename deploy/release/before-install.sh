#!/bin/sh
set -e
# The units and the program of an archive would hide those of the package.
if [ -e /etc/systemd/system/swarm-upgrade.service ] && [ -e /usr/local/bin/swarm ]; then
  echo "Swarm is already installed without a package. Upgrade it with \`swarm upgrade\`, or run \`swarm uninstall\` first." >&2
  exit 1
fi
