"""Rules in addition to those of Patroni. None decides which member becomes the primary."""
import base64
import contextlib
import hmac
import json
import os
import time

import psycopg2

import database
import election
import peers

PREFIX = "/service/postgres/"
PATRONI = "127.0.0.1:8008"
STUCK_SECONDS = 60


def encode(text):
    return base64.b64encode(text.encode()).decode()


def decode(text):
    return base64.b64decode(text).decode()


def patroni_keys():
    found = election.call("kv/range", key=encode(PREFIX), range_end=encode(PREFIX + "~"))["kvs"]
    return {decode(entry["key"]).removeprefix(PREFIX): entry for entry in found}


def value(entry):
    return json.loads(decode(entry["value"]))


def responds(member):
    try:
        election.request(f"{member}:8008", "GET", "/liveness", timeout=1)
        return True
    except election.FAILURES:
        return False


def release_key_of_silent_primary(_key):
    """Deletes the leader key of a primary that is silent for FAILOVER_AFTER seconds. Otherwise, the key expires after 20.

    Only the synchronous standby does this, and only in the strict mode. The old primary cannot confirm a commit without it.
    """
    limit = float(os.environ.get("FAILOVER_AFTER") or 0)
    revision, heard = None, time.monotonic()
    while limit > 0:
        time.sleep(0.5)
        try:
            keys = patroni_keys()
            leader, config = keys["leader"], value(keys["config"])
            is_strict = config.get("synchronous_mode") is True and config.get("synchronous_mode_strict") is True
            applies = is_strict and not config.get("pause") and value(keys["sync"])["sync_standby"] == peers.NAME
            if not applies or leader["mod_revision"] != revision or responds(decode(leader["value"])):
                revision, heard = leader["mod_revision"], time.monotonic()
            elif time.monotonic() - heard > limit:
                print("the primary is silent: releasing its key")
                is_unchanged = {"key": leader["key"], "target": "MOD", "mod_revision": revision}
                election.call("kv/txn", compare=[is_unchanged], success=[{"request_delete_range": {"key": leader["key"]}}])
        except election.FAILURES:
            pass  # etcd is electing its leader, or no member is the primary


def position_if_dispensable():
    """Returns the position of this member in the log if it does not replicate, and two others have all confirmed rows."""
    keys = patroni_keys()
    needed = (decode(keys["leader"]["value"]), value(keys["sync"])["sync_standby"])
    if not all(needed) or peers.NAME in needed or value(keys["config"]).get("pause"):
        return None
    status = json.loads(election.request(PATRONI, "GET", "/patroni")[1])
    if status.get("replication_state") == "streaming" or status["state"] == "creating replica":
        return None
    return status.get("xlog", {}).get("replayed_location") or 0


def copy_again_if_stuck(key):
    """Lets Patroni copy the database again, for example after an interrupted rewind or a long absence."""
    login = {"Authorization": "Basic " + encode(f"{database.MEMBER_ROLE}:{key}")}
    last, since = None, time.monotonic()
    while True:
        time.sleep(5)
        try:
            position = position_if_dispensable()
            if position is None or position != last:
                last, since = position, time.monotonic()
            elif time.monotonic() - since > STUCK_SECONDS:
                print("this member does not catch up: copying the database again")
                last = None
                election.request(PATRONI, "POST", "/reinitialize", {"force": True}, login, timeout=30)
        except election.FAILURES:
            last = None


def apply_password(key):
    """Sets the password of POSTGRES_USER when the secret has changed, and only then, so that ALTER ROLE also works."""
    file = os.environ.get("POSTGRES_PASSWORD_FILE")
    password = open(file).read().rstrip("\n") if file else os.environ.get("POSTGRES_PASSWORD")
    while password:
        time.sleep(1)
        with contextlib.suppress(*election.FAILURES, psycopg2.Error):
            if election.request(PATRONI, "GET", "/primary")[0] == 200:
                return set_password(key, os.environ.get("POSTGRES_USER") or "postgres", password)


def set_password(key, user, password):
    fingerprint = hmac.digest(key.encode(), f"{user} {password}".encode(), "sha256").hex()
    connection = psycopg2.connect(host="127.0.0.1", dbname="postgres", user=database.MEMBER_ROLE, password=key)
    with contextlib.closing(connection), connection, connection.cursor() as cursor:
        cursor.execute("select shobj_description(current_user::regrole, 'pg_authid'), to_regrole(quote_ident(%s))::text", (user,))
        applied, role = cursor.fetchone()
        if role and applied != fingerprint:
            cursor.execute("set log_min_error_statement = panic; set log_statement = none")
            encrypted = psycopg2.extensions.encrypt_password(password, user, connection)
            cursor.execute(f"alter role {role} password %s", (encrypted,))
            cursor.execute(f"comment on role {database.MEMBER_ROLE} is %s", (fingerprint,))
