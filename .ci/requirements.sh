# A test fails instead of being skipped if one of these requirements is missing.
export SWARM_TESTS_REQUIRE=root,namespaces,mounts,nft,docker,dockerd,docker-registry,busybox,faketime,chromium,servers,etcd,pebble,nginx,promtool,script,jq,strace
