#!/bin/sh
# Entry program that assigns a floating IP of Hetzner Cloud to the entry node. Needs curl and jq.
#
# 1. Configure the floating IP on each server, as Hetzner's documentation describes.
# 2. Copy this file to /etc/swarm/ on each manager. Next to it, create entry-hetzner.env with the mode 0600:
#      TOKEN=…            (an API token that may write)
#      FLOATING_IP_ID=…   (from `hcloud floating-ip list`)
# 3. swarm node update --label-add swarm.entry.target=SERVER_ID NODE   (for each node, from `hcloud server list`)
# 4. swarm entry --program /etc/swarm/entry-hetzner.sh
set -eu
server=${1:?usage: entry-hetzner.sh SERVER_ID…}
API=https://api.hetzner.cloud/v1
# shellcheck source=/dev/null
. "${0%.sh}.env"

# The token reaches curl through a pipe, because all users of a machine can read the arguments of a process.
request() {
    method=$1 path=$2
    shift 2
    printf 'Authorization: Bearer %s\n' "$TOKEN" |
        curl --silent --show-error --fail --max-time 20 --header @- --header 'Content-Type: application/json' \
            --request "$method" "$@" "$API$path"
}

field() { printf '%s' "$response" | jq --raw-output "$1"; }

response=$(request GET "/floating_ips/$FLOATING_IP_ID")
[ "$(field .floating_ip.server)" != "$server" ] || exit 0
response=$(request POST "/floating_ips/$FLOATING_IP_ID/actions/assign" --data "{\"server\":$server}")
while [ "$(field .action.status)" = running ]; do
    sleep 1
    response=$(request GET "/actions/$(field .action.id)")
done
[ "$(field .action.status)" = success ]
