#!/bin/sh
# Imports the output of pg_dumpall into an empty server, and stops at the first error.
set -eu
until pg_isready --quiet; do sleep 1; done
# The server already has its first user.
LC_ALL=C sed "0,/^CREATE ROLE \"\?$POSTGRES_USER\"\?;\$/{//d}" |
  psql --quiet --output=/dev/null --set=ON_ERROR_STOP=1 --username="$POSTGRES_USER" postgres
