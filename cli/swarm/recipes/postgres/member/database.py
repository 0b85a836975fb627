"""Creates the files of PostgreSQL for the first member. All other members copy them."""
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

VOLUME = Path("/var/lib/postgresql/data")
FOLDER = VOLUME / "pg"
RESTORED = VOLUME / "restored"
# Patroni has its own role, so that the password of the application can change.
MEMBER_ROLE = "patroni"
RULES = [f"host {name} {MEMBER_ROLE} all scram-sha-256\n" for name in ("replication", "all")]


def exists():
    return (FOLDER / "global/pg_control").exists()


def is_restored():
    return RESTORED.exists()


def end_restore():
    RESTORED.unlink(missing_ok=True)


def serve_for_restore():
    """Runs a plain, empty server. The scripts in initdb.d do not run, because the dump contains their results."""
    if exists():
        sys.exit("This member has no network. Attach the service to a network of the cluster.")
    subprocess.run(["bash", "-c", 'eval initdb --username=\\"\\$POSTGRES_USER\\" "$POSTGRES_INITDB_ARGS"'], check=True)
    with open(FOLDER / "pg_hba.conf", "a") as rules:
        rules.write(f"host all all all {os.environ.get('POSTGRES_HOST_AUTH_METHOD') or 'scram-sha-256'}\n")
    RESTORED.touch()
    os.execvp("postgres", ["postgres"])


def prepare(key):
    if is_restored():
        admit_members(FOLDER, key)
    elif not exists():
        # An interrupted or failed script must not leave half a database.
        new = VOLUME / "new"
        shutil.rmtree(new, ignore_errors=True)
        initialize(new)
        admit_members(new, key)
        new.rename(FOLDER)


def initialize(folder):
    """Lets the script of the official image create the database, and stops the server that it starts afterwards."""
    server = subprocess.Popen(
        ["docker-entrypoint.sh", "postgres", "-c", "listen_addresses=127.0.0.1"], env={**os.environ, "PGDATA": str(folder)}
    )
    while subprocess.call(["pg_isready", "--quiet", "--host=127.0.0.1", "--port=5432"]) != 0:
        if server.poll() is not None:
            sys.exit("The database was not created. Check the variables and the scripts in initdb.d.")
        time.sleep(0.2)
    server.send_signal(signal.SIGINT)
    server.wait()


def admit_members(folder, key):
    password = key.replace("'", "''")
    statements = (
        f"DO $$ BEGIN IF to_regrole('{MEMBER_ROLE}') IS NULL THEN CREATE ROLE {MEMBER_ROLE}; END IF; END $$\n"
        f"ALTER ROLE {MEMBER_ROLE} SUPERUSER REPLICATION LOGIN PASSWORD '{password}'\n"
    )
    options = ["-c", "exit_on_error=on", "-c", "log_statement=none", "-c", "log_min_error_statement=panic"]
    subprocess.run(
        ["postgres", "--single", "-D", folder, *options, "postgres"], input=statements.encode(), stdout=subprocess.DEVNULL, check=True
    )
    path = folder / "pg_hba.conf"
    others = [line for line in path.read_text().splitlines(keepends=True) if line not in RULES]
    path.write_text("".join(RULES + others))
    subprocess.run(["sync", "--file-system", folder], check=True)
