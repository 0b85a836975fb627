#!/bin/sh
# The programs of the application on real machines. `application.rs` describes the variables.
PATH=$PATH:$(echo /usr/lib/postgresql/*/bin)

# Stores a row, and prints all rows. The file lets the search find the rows of volumes that no database uses.
add_row() {
  psql -h 127.0.0.1 -U postgres -qAt -v ON_ERROR_STOP=1 -c 'create table if not exists rows (id text)' \
    -c "insert into rows values ('$1')" -c 'select id from rows' && echo "$1" >>/data/rows
}

start_database() {
  chown postgres /data
  # An interrupted initialization must not look like a database.
  [ -d /data/db ] ||
    su postgres -c "rm -rf /data/new && $(which initdb) -N --wal-segsize 1 -A trust /data/new && mv /data/new /data/db" || exit 1
  # A copy contains the process ID of another container.
  rm -f /data/db/postmaster.pid
  su postgres -c "exec $(which postgres) -D /data/db -k '' -B 8MB" &
  trap 'kill -INT $!; wait; exit' TERM
  until add_row "$(hostname)" >/dev/null; do sleep 0.2; done
  touch /tmp/ready
}

if [ "$1" = add-row ]; then
  [ -e /tmp/ready ] && add_row "$2"
  exit
fi

trap exit TERM
case $QUALITY in
  crash) sleep 1; exit 1 ;;
  slow) sleep 8 ;;
esac
case $ROLE-$QUALITY in
  job-*) sleep 4; exit ;;
  db-*) start_database ;;
  web-good | web-slow | web-errors | web-uneven)
    case $QUALITY-$SLOT in errors-* | uneven-1) status='500 Error' ;; *) status='200 OK' ;; esac
    mkdir -p /tmp/www/cgi-bin
    printf '#!/bin/sh\nsleep 0.3\nprintf "Status: %s\\r\\n\\r\\npage of the shop"\n' "$status" >/tmp/www/cgi-bin/index.cgi
    chmod +x /tmp/www/cgi-bin/index.cgi
    httpd -f -h /tmp/www &
    ;;
  *) sleep 1000000 & ;;
esac
wait
