"""Runs etcd, and changes its members. Only this container reaches its port for clients."""
import http.client
import json
import secrets
import shutil
import subprocess

import database
import peers

FOLDER = database.VOLUME / "etcd"
CLIENT_ADDRESS = "127.0.0.1:2379"
# The errors of a request, or of an unexpected response.
FAILURES = (OSError, http.client.HTTPException, ValueError, KeyError)


def request(address, method, path, body=None, headers={}, timeout=2):
    """Returns the status and the content of an HTTP response. Unlike urllib, it ignores variables for proxies."""
    connection = http.client.HTTPConnection(address, timeout=timeout)
    try:
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


def call(path, **body):
    status, content = request(CLIENT_ADDRESS, "POST", f"/v3/{path}", body)
    if status != 200:
        raise ValueError(content)
    return json.loads(content)


def peer_url(member):
    return f"https://{member}:2380"


def has_files():
    return any(FOLDER.glob("member/wal/*.wal"))


def founding():
    # The random token keeps the members of an earlier group out.
    return [f"--initial-cluster={peers.NAME}={peer_url(peers.NAME)}", f"--initial-cluster-token={secrets.token_hex(8)}"]


def joining(members):
    return [f"--initial-cluster={members}", "--initial-cluster-state=existing"]


def start(group):
    if group:
        shutil.rmtree(FOLDER, ignore_errors=True)  # the rest of an interrupted start
    return subprocess.Popen([
        "etcd", f"--name={peers.NAME}", f"--data-dir={FOLDER}", "--logger=zap", "--log-level=error",
        "--enable-grpc-gateway", "--auto-compaction-retention=10m", "--snapshot-count=5000", "--pre-vote",
        # New members do not vote until they have caught up, so a change cannot end the majority.
        "--strict-reconfig-check=false",
        f"--listen-client-urls=http://{CLIENT_ADDRESS}", f"--advertise-client-urls=http://{CLIENT_ADDRESS}",
        "--listen-peer-urls=https://0.0.0.0:2380", f"--initial-advertise-peer-urls={peer_url(peers.NAME)}",
        f"--peer-cert-file={peers.CERTIFICATE}", f"--peer-key-file={peers.PRIVATE_KEY}",
        f"--peer-trusted-ca-file={peers.CERTIFICATE}", "--peer-client-cert-auth",
        # The address of a member changes with each task.
        "--experimental-peer-skip-client-san-verification",
        *(group or []),
    ])


def forget(etcd):
    """Deletes the state of the election. The files of PostgreSQL stay."""
    etcd.kill()
    etcd.wait()
    shutil.rmtree(FOLDER, ignore_errors=True)


def has_leader():
    try:
        return call("maintenance/status").get("leader", "0") != "0"
    except FAILURES:
        return False


def is_voter():
    """Returns False, and asks for the right to vote, while this member is new."""
    try:
        if not call("maintenance/status").get("isLearner"):
            return True
    except FAILURES:
        return False
    for other in peers.OTHERS:
        peers.ask(other, "POST", f"vote/{peers.NAME}")
    return False


def admit(path):
    """Replaces the earlier member with the name in `path`, and returns the list of all members. With `vote/NAME`, promotes it."""
    action, _, name = path.rpartition("/")
    try:
        known = [member for member in call("cluster/member/list")["members"] if member["peerURLs"] == [peer_url(name)]]
        if action == "vote":
            for member in known:
                call("cluster/member/promote", ID=member["ID"])
            return ""
        for member in known:
            call("cluster/member/remove", ID=member["ID"])
        members = call("cluster/member/add", peerURLs=[peer_url(name)], isLearner=True)["members"]
    except FAILURES:
        return ""  # the caller repeats its request, for example after another new member has caught up
    urls = [member["peerURLs"][0] for member in members]
    return ",".join(f"{url.removeprefix('https://').partition(':')[0]}={url}" for url in urls)
