#!/bin/sh
# The program of all kinds. A response consists of its version, the ID of this run and, if it has data, all of its rows.
# The query is a new row. `/cgi-bin/relay` passes the request on to the service that only has a name and a hostname.
RUN=$(cat /proc/sys/kernel/random/uuid)
export RUN
mkdir -p www/cgi-bin
cat >www/cgi-bin/page <<'END'
#!/bin/sh
[ -z "$VERSION_FILE" ] || read -r VERSION <"$VERSION_FILE"
printf '\r\n%s %s\n' "$VERSION" "$RUN"
[ -z "$ROWS" ] || { echo "$QUERY_STRING" >>"$ROWS" && cat "$ROWS"; } || exit
echo end
END
cat >www/cgi-bin/relay <<'END'
#!/bin/sh
printf '\r\n'
wget -q -O /dev/null http://fixed/cgi-bin/page && exec wget -q -O - http://name/cgi-bin/page
END
echo primary >www/role
chmod +x www/cgi-bin/*

case $FAULT in
  early-crash) exit 1 ;;
  late-crash) busybox httpd -h /tmp -p "${LISTEN:-80}" && sleep 3 && exit 1 ;;
  wrong-port) LISTEN=$((${LISTEN:-80} + 100)) ;;
esac

# Like nginx and PostgreSQL, the program exits with 0 after a signal.
trap 'exit 0' TERM
busybox httpd -f -h www -p "${LISTEN:-80}" &
wait
