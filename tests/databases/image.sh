#!/usr/bin/env bash
# Creates the image `postgres-test` without a registry: PostgreSQL 17 from Debian 13 with the entrypoint of the official image,
# the packages that the Dockerfile of `swarm stack add postgres` installs, and the programs of the tests.
#
# Needs mmdebstrap, and downloads from Debian and PyPI.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
root=$work/root

mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io \
  --include='postgresql-17 gosu locales procps ca-certificates redis-server miniflux' trixie "$root"
chroot "$root" localedef --inputfile=en_US --charmap=UTF-8 en_US.UTF-8
install "$here/docker-entrypoint.sh" "$root/usr/local/bin"
sed -ri "s/^#?(listen_addresses) = .*/\1 = '*'/" "$root/usr/share/postgresql/17/postgresql.conf.sample"
mkdir "$root/docker-entrypoint-initdb.d"
rm -rf "$root/var/lib/postgresql/17"
chroot "$root" install --directory --owner postgres --group postgres --mode 1777 /var/lib/postgresql/data

# The first instruction RUN of the Dockerfile needs the network, which the machines of the tests lack.
cp /etc/ssl/certs/ca-certificates.crt "$root/tmp/roots.pem"
cp /etc/hosts "$root/etc/hosts"
install_step=$(sed -n '/^RUN apt-get/,/[^\\]$/p' "$here/../../cli/swarm/recipes/postgres/Dockerfile")
chroot "$root" env -i PATH=/usr/sbin:/usr/bin PIP_CERT=/tmp/roots.pem sh -c "${install_step#RUN }" >/dev/null

rm -rf "$root"/{tmp/*,usr/share/{doc,locale,i18n},usr/lib/*/{libLLVM*,libz3*},usr/lib/postgresql/17/lib/{llvmjit*,bitcode}}
tar -C "$root" -c . | docker import -c 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin:/usr/lib/postgresql/17/bin' \
  -c 'ENV LANG=en_US.utf8 PG_MAJOR=17 PGDATA=/var/lib/postgresql/data' -c 'VOLUME /var/lib/postgresql/data' - postgres-test:files
printf 'FROM postgres-test:files\nSTOPSIGNAL SIGINT\nENTRYPOINT ["docker-entrypoint.sh"]\nCMD ["postgres"]\n' |
  docker build --quiet --tag postgres-test -
