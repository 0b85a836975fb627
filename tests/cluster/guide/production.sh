mkdir cgi-bin
printf '#!/bin/sh\necho "$REQUEST_METHOD $PATH_INFO" >>%s/requests\nprintf "Content-Type: text/plain\\r\\n\\r\\n"\n' "$PWD" >cgi-bin/hook
chmod +x cgi-bin/hook
busybox httpd -f -p 8099 &
receiver=http://127.0.0.1:8099/cgi-bin/hook
eventually curl -f $receiver
block 'doctor --production' 's/^/prints "No target gets notifications" /'
block 'ntfy.sh' "s,https://ntfy.sh,--type ntfy $receiver,"
prints 'POST /my-secret-topic' cat requests
block 'type heartbeat' "s,https://status.example.com,$receiver,"
eventually prints 'GET /ping/7f3a' cat requests
