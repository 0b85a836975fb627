# A new major version needs a backup and a restore: see `swarm help databases`.
FROM postgres:17

RUN apt-get update \
 && apt-get install --yes --no-install-recommends etcd-server python3-cryptography python3-psycopg2 python3-venv \
 && rm -rf /var/lib/apt/lists/* \
 && python3 -m venv --system-site-packages /opt/patroni \
 && /opt/patroni/bin/pip install --no-cache-dir 'patroni[etcd3]==4.1.6'

ENV PATH=/opt/patroni/bin:$PATH PGDATA=/var/lib/postgresql/data/pg PATRONICTL_CONFIG_FILE=/dev/shm/member/patroni.yml
COPY member patroni.yml /member/
COPY initdb.d /docker-entrypoint-initdb.d/
RUN chmod -R a+rX /member /docker-entrypoint-initdb.d
ENTRYPOINT ["python3", "-B", "-u", "/member/start.py"]
