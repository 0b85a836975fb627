getent group swarm >/dev/null || groupadd --system swarm
getent passwd swarm-traffic >/dev/null ||
  useradd --system --no-create-home --home-dir /nonexistent --shell /usr/sbin/nologin swarm-traffic
