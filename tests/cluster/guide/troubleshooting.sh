publish nginx nginx:1.27
swarm service create -q --name web --update-monitor 1s nginx
fail_update() {
  swarm service update -d --image "$REGISTRY/late" web
  eventually prints paused swarm service explain web
}
repair_registry() {
  docker tag published "$REGISTRY/late"
  docker push -q "$REGISTRY/late"
  # A pull that has begun before the push would pause the update again.
  eventually prints 'late.* (Ready|Running)' swarm service ps --format '{{.Image}} {{.CurrentState}}' web
}
# The last three commands are alternatives.
block 'rollout resume web' '4s/^/repair_registry; /; 2,4s/^/fail_update; /'
eventually prints 'web .* 1/1 .*late' swarm service ls
