#!/bin/sh
# Writes ../image.tar with busybox and this machine's PostgreSQL. The current folder contains `program`.
set -e
postgres=$(ls -d /usr/lib/postgresql/* | tail -1)
mkdir -p bin etc tmp
chmod 755 . program
chmod 1777 tmp
cp "$(command -v busybox)" bin/busybox
for tool in $(bin/busybox --list); do [ -e "bin/$tool" ] || ln -s busybox "bin/$tool"; done
programs="$postgres/bin/postgres $postgres/bin/initdb $postgres/bin/psql $postgres/lib/plpgsql.so $postgres/lib/dict_snowball.so"
# shellcheck disable=SC2046,SC2086 # the paths contain no spaces
cp -L --parents $programs $(ldd $programs | grep -o '/[^ ]* ' | sort -u) /usr/share/zoneinfo/UTC .
cp -r --parents /usr/share/postgresql .
printf 'root:x:0:0::/:/bin/sh\npostgres:x:1000:1000::/:/bin/sh\n' >etc/passwd
printf 'root:x:0:\npostgres:x:1000:\n' >etc/group
tar -c -f ../image.tar .
