#!/bin/sh
# Entry program that points one name at Cloudflare to all working nodes. It deletes all other A and AAAA records of this name.
# Needs curl and jq.
#
# 1. Copy this file to /etc/swarm/ on each manager. Next to it, create entry-cloudflare.env with the mode 0600:
#      TOKEN=…            (an API token that may edit the DNS records of the zone)
#      ZONE_ID=…
#      RECORD_NAME=entry.example.com   (other names can be a CNAME of it)
#      PROXIED=true       (only if requests should pass through Cloudflare)
# 2. swarm node update --label-add swarm.entry.target=PUBLIC_ADDRESS NODE   (for each node)
# 3. swarm entry --program /etc/swarm/entry-cloudflare.sh
set -eu
: "${1:?usage: entry-cloudflare.sh ADDRESS…}"
API=https://api.cloudflare.com/client/v4 PROXIED=false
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

records=/zones/$ZONE_ID/dns_records
response=$(request GET "$records?name=$RECORD_NAME")
select='[.result[] | select(.type == "A" or .type == "AAAA")]'
missing=$(printf '%s' "$response" | jq --raw-output "(\$ARGS.positional | unique) - ($select | map(.content)) | .[]" --args "$@")
outdated=$(printf '%s' "$response" | jq --raw-output "${select}[] | select([.content] - \$ARGS.positional != []) | .id" --args "$@")

# New records come first, so that the name always has an address.
for address in $missing; do
    case $address in *:*) type=AAAA ;; *) type=A ;; esac
    request POST "$records" --output /dev/null \
        --data "{\"type\":\"$type\",\"name\":\"$RECORD_NAME\",\"content\":\"$address\",\"ttl\":60,\"proxied\":$PROXIED}"
done
for id in $outdated; do
    request DELETE "$records/$id" --output /dev/null
done
