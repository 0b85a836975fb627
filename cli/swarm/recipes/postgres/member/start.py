"""Runs one member: etcd, which holds the election, and Patroni, which runs PostgreSQL.

A member without the state of etcd joins the others. It only founds a new group if all others report that they are empty, so a
member that is merely unreachable never leads to a second database.
"""
import contextlib
import hashlib
import os
import pwd
import signal
import subprocess
import sys
import threading
import time

import yaml

import database
import election
import peers
import watch

CONFIG = peers.MEMORY / "patroni.yml"
IDENTITY = database.VOLUME / "identity"
# If etcd ends within this number of seconds after its start, its files count as damaged.
START_SECONDS = 10
# A member that has just founded a group is also surrounded by empty members, but soon leads this group.
ELECTION_SECONDS = 20
# The time in which PostgreSQL can stop in order after etcd has failed.
STOP_SECONDS = 10


def main():
    if sys.argv[1:2] and sys.argv[1] != "postgres" and not sys.argv[1].startswith("-"):
        os.execvp(sys.argv[1], sys.argv[1:])
    if sys.argv[1:] not in ([], ["postgres"]):
        sys.exit("Options of postgres have no effect. Set them in patroni.yml.")
    key = open("/run/secrets/member-key").read().strip()
    become_postgres()
    if not has_network():
        database.serve_for_restore()
    check_identity(key)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: sys.exit(0))
    peers.serve(key, state, election.admit)
    group = None if election.has_files() else found_or_join(key)
    if not (IDENTITY.exists() and IDENTITY.read_text()):
        IDENTITY.write_text(identity(key))
    run(election.start(group), key)


def become_postgres():
    if os.getuid() == 0:
        user = pwd.getpwnam("postgres")
        for folder in (database.VOLUME, "/run/postgresql"):
            os.makedirs(folder, exist_ok=True)
            os.chown(folder, user.pw_uid, user.pw_gid)
        os.initgroups("postgres", user.pw_gid)
        os.setgid(user.pw_gid)
        os.setuid(user.pw_uid)
        os.environ["HOME"] = user.pw_dir


def has_network():
    """Swarm imports a dump in a temporary task without a network."""
    return len(open("/proc/net/route").readlines()) > 1


def identity(key):
    return f"{peers.NAME} {hashlib.sha256(b'identity ' + key.encode()).hexdigest()}"


def check_identity(key):
    """Ends a member that could never work with the others, and says why."""
    if peers.NAME not in peers.MEMBERS:
        sys.exit(f"The database has three members, and {peers.NAME} is none of them. Set the number of replicas to 3.")
    known = IDENTITY.read_text().split() if IDENTITY.exists() else []
    if known and known[0] != peers.NAME:
        sys.exit(f"This volume belongs to the member {known[0]}. The name of the service and its hostname must not change.")
    if known and known != identity(key).split():
        sys.exit("The file secrets/member-key has changed. Deploy the original one, or run `swarm stack rollback`.")


def state():
    if election.has_files():
        return "working" if election.has_leader() else "waiting"
    return "waiting" if database.exists() else "empty"


def describe(states):
    return ", ".join(f"{name} is {found}" for name, found in states.items())


def found_or_join(key):
    """Returns the options of etcd for a member that has no state."""
    reported = None
    while True:
        others = peers.states()
        if database.is_restored():
            # The restore has emptied the other members, or has given up their machines.
            may_found = set(others.values()) <= {"empty", "unreachable"}
        else:
            may_found = set(others.values()) <= {"empty"} and (database.exists() or peers.NAME == peers.MEMBERS[0])
            for other in (name for name in others if others[name] == "working"):
                if members := peers.ask(other, "POST", peers.NAME):
                    print(f"joining the group of {other}")
                    return election.joining(members)
        if may_found:
            print("founding the group")
            database.prepare(key)
            return election.founding()
        if others != reported:
            print("waiting for the other members:", describe(others))
            reported = others
        time.sleep(1)


def run(etcd, key):
    """Supervises etcd and Patroni until one of them ends, or until the stop signal."""
    patroni = None
    started = led = time.monotonic()
    try:
        while etcd.poll() is None and (patroni is None or patroni.poll() is None):
            if election.has_leader():
                led = time.monotonic()
                if patroni is None and election.is_voter():
                    database.end_restore()
                    patroni = start_patroni(key)
            elif time.monotonic() - led > ELECTION_SECONDS:
                others, led = peers.states(), time.monotonic()
                print("no majority for an election:", describe(others))
                if set(others.values()) == {"empty"}:
                    print("all other members were replaced: continuing with the data of this one")
                    election.forget(etcd)
            time.sleep(1)
        has_failed_at_once = etcd.poll() is not None and time.monotonic() - started < START_SECONDS
        if has_failed_at_once and "working" in peers.states().values():
            print("etcd does not start: joining the other members again")
            election.forget(etcd)
        sys.exit("etcd or Patroni has ended")
    finally:
        # Patroni needs etcd to hand over the role of the primary, and would wait for it forever.
        for child in filter(None, (patroni, etcd)):
            child.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                child.wait(None if etcd.poll() is None else STOP_SECONDS)


def start_patroni(key):
    config = yaml.safe_load(open("/member/patroni.yml"))
    if not database.exists():
        del config["bootstrap"]  # with it, Patroni could create a second, empty database
    login = {"username": database.MEMBER_ROLE, "password": key}
    config["name"] = peers.NAME
    config["etcd3"] = {"hosts": election.CLIENT_ADDRESS, "use_proxies": True}
    config["restapi"] = {"listen": "0.0.0.0:8008", "connect_address": f"{peers.NAME}:8008", "authentication": login}
    config["postgresql"].update(
        listen="0.0.0.0:5432",
        connect_address=f"{peers.NAME}:5432",
        data_dir=str(database.FOLDER),
        pgpass=str(peers.MEMORY / "pgpass"),
        authentication={"superuser": dict(login), "replication": dict(login)},
    )
    CONFIG.write_text(yaml.safe_dump(config))
    for rule in (watch.release_key_of_silent_primary, watch.copy_again_if_stuck, watch.apply_password):
        threading.Thread(target=rule, args=(key,), daemon=True).start()
    return subprocess.Popen(["patroni", CONFIG])


main()
