#!/usr/bin/env bash
# Runs the tutorial's application under load, with an ordinary event every three minutes. No confirmed row may be missing, and
# the memory, files and disk space of the daemons must level off. Needs root and SeaweedFS.
#
#   soak.sh [MINUTES]    (120)
set -Eeuo pipefail
exec </dev/null
GROUP=${GROUP:-soak}
# shellcheck source=tests/databases/feeds.sh
source "$(dirname "$0")/feeds.sh"
minutes=${1:-120} PAUSE_SECONDS=${PAUSE_SECONDS:-180}
EVENTS=(deploy restart_engine deploy interrupt back_up roll_back restart_daemon deploy drain reboot)

deploy() { date >feeds/web/files/version && (cd feeds && swarm stack deploy --build); }
roll_back() { deploy && swarm stack rollback feeds; }
back_up() { swarm volume backup "$volume"; }
restart_engine() { on "$1" systemctl restart docker; }
interrupt() { machines outside sh -c "ip link set port$1 down; sleep 3; ip link set port$1 up"; }
drain() { swarm node update --availability drain "vm$1" && sleep 20 && swarm node update --availability active "vm$1"; }
# A restart would hide a memory leak, so these events hit the second server instead of the first one.
not_first() { echo $(($1 == 1 ? 2 : $1)); }
restart_daemon() { on "$(not_first "$1")" systemctl restart swarm; }
reboot() { machines power-off "$(not_first "$1")" && machines boot "$(not_first "$1")"; }

prepare() {
  prepare_feeds
  deploy_feeds
  eventually miniflux 2 categories
}

write_rows() {
  for ((row = 0; ; row++)); do
    [ -e load ] || break
    if miniflux "$1" categories --data "{\"title\": \"row-$1-$row\"}" >/dev/null; then echo "row-$1-$row" >>confirmed; fi
    get --cacert root.pem --resolve "shop.test:443:$NET.$1" --rate 10/s 'https://shop.test/healthcheck?[1-30]' >/dev/null || sleep 1
  done 2>>errors
}

# Prints the memory of all processes of Swarm in KiB, their open files, the KiB of their state, and the containers and images.
measure() {
  on "$1" bash <<'END' | xargs
processes=$(pgrep '^swarm' | sed 's|^|/proc/|')
for process in $processes; do cat "$process/status"; done | awk '/^RssAnon/ { sum += $2 } END { print sum }'
for process in $processes; do ls "$process/fd"; done | wc -l
du --summarize --one-file-system /var/lib/swarm | cut -f 1
docker ps --all --quiet | wc -l
docker images --quiet | wc -l
END
}

apply_events() {
  local began=$SECONDS count event i
  touch load
  for i in 1 2 3; do write_rows $i & done
  for ((count = 0; SECONDS < began + minutes * 60; count++)); do
    event=${EVENTS[count % ${#EVENTS[@]}]}
    step "$event"
    "$event" $((count % 3 + 1))
    for i in 1 2 3; do eventually miniflux $i me; done
    until ((SECONDS >= began + (count + 1) * PAUSE_SECONDS)); do sleep 1; done
    for i in 1 2 3; do echo "$i $(measure $i)" | tee -a measured; done
  done
  rm load
  wait
}

no_row_is_lost() {
  miniflux 1 categories | grep -o 'row-[0-9-]*' | sort >stored
  echo "$(wc -l <confirmed) confirmed rows, and $(wc -l <errors) failed requests"
  [ -z "$(sort confirmed | comm -23 - stored)" ]
}

# Prints the averages of each quarter, and compares the last one with the second. Tasks move, so all servers count together.
daemons_level_off() {
  awk -v rows="$(wc -l <measured)" '
    {
      quarter = int(4 * (NR - 1) / rows) + 1
      count[quarter]++
      for (column = 2; column <= 4; column++) sum[quarter, column] += $column
    }
    END {
      split("server memory files disk", names)
      for (column = 2; column <= 4; column++) {
        for (quarter = 1; quarter <= 4; quarter++) average[quarter] = int(sum[quarter, column] / count[quarter])
        print names[column] ":", average[1], average[2], average[3], average[4]
        if (average[4] > 1.2 * average[2]) has_grown = 1
      }
      exit has_grown
    }' measured
}

run_steps prepare apply_events no_row_is_lost daemons_level_off
