#!/usr/bin/python3
"""Sends the same generated requests to Docker's Swarm mode and to Swarm, and compares the statuses and the objects.

    differences.py DOCKER_SOCKET SWARM_SOCKET [SEED]

Fails if a difference is not in differences.md. Both clusters must be disposable: the script drains their nodes.
"""

import collections
import copy
import fnmatch
import functools
import http.client
import json
import pathlib
import random
import re
import socket
import sys
import time
import urllib.parse

sys.dont_write_bytecode = True
from differences_requests import KINDS

OBJECTS = {"services": 90, "networks": 20, "secrets": 10, "configs": 10}
NODE_UPDATES = 30
# These values differ between any two clusters.
GENERATED = {"ID", "Id", "Index", "CreatedAt", "UpdatedAt", "Created", "LastExecution", "NetworkID", "Addr"}


class Cluster(http.client.HTTPConnection):
    def __init__(self, path):
        super().__init__("docker", timeout=60)
        self.path = path
        self.names = {}  # of the objects that requests refer to, by their IDs

    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(self.path)

    def call(self, method, path, body=None):
        """Replaces names such as `$secret` in the request by IDs, and the IDs in the response by these names."""
        text = json.dumps(body)
        for identifier, name in self.names.items():
            text = text.replace(name, identifier)
        path = urllib.parse.quote("/v1.41/" + path, safe="/?=")
        self.request(method, path, text if body is not None else None, {"Content-Type": "application/json"})
        response = self.getresponse()
        text = response.read().decode()
        self.close()
        for identifier, name in self.names.items():
            text = text.replace(identifier, name)
        return response.status, json.loads(text or "null")

    def update(self, path, spec):
        """Repeats the request if the cluster itself has changed the object since its version was read."""
        for _ in range(50):
            version = self.call("GET", path)[1]["Version"]["Index"]
            status, response = self.call("POST", f"{path}/update?version={version}", spec)
            if "out of sequence" not in str(response):
                break
        return status, response


def leaves(value, path=""):
    """Returns the values of a document by their paths. Go's clients cannot tell missing values from empty ones."""
    if isinstance(value, dict):
        members = [(f"{path}.{name}".lstrip("."), member) for name, member in value.items() if name not in GENERATED]
    elif isinstance(value, list):
        members = [(f"{path}[{index}]", member) for index, member in enumerate(value)]
    else:
        return {} if value is None or value == "" else {path: value}
    found = {path: "present"} if isinstance(value, dict) and not path.endswith(("Labels", "Options")) else {}
    for name, member in members:
        found.update(leaves(member, name))
    return found


def differences_of(kind, docker, swarm):
    docker, swarm = leaves(docker), leaves(swarm)
    for path in sorted(docker.keys() | swarm.keys()):
        if docker.get(path) != swarm.get(path):
            change = "added" if path not in docker else "missing" if path not in swarm else "differs"
            name = re.sub(r"\[\d+]", "", path).replace("PreviousSpec", "Spec")
            yield f"{kind} {name}: {change}", (docker.get(path), swarm.get(path))


@functools.cache
def is_listed(difference):
    lines = pathlib.Path(__file__).with_suffix(".md").read_text().splitlines()
    cells = [line.split("|")[1] for line in lines if line.startswith("| `")]
    patterns = [pattern.replace("[", "[[]") for cell in cells for pattern in re.findall("`([^`]+)`", cell)]
    return any(fnmatch.fnmatchcase(difference, pattern) for pattern in patterns)


class Comparison:
    def __init__(self, clusters):
        self.clusters = clusters
        self.requests = 0
        self.differences = collections.defaultdict(list)

    def both(self, what, request, compared=None):
        """Returns the responses if both clusters have accepted the request. `compared` names the object in them."""
        self.requests += 1
        (docker_status, docker), (swarm_status, swarm) = [request(cluster) for cluster in self.clusters]
        if docker_status != swarm_status:
            self.differences[f"{what}: status {docker_status} -> {swarm_status}"].append((docker, swarm))
        if max(docker_status, swarm_status) >= 400:
            return None
        if compared:
            self.compare(compared, docker, swarm)
        return docker, swarm

    def compare(self, kind, docker, swarm):
        for name, values in differences_of(kind, docker, swarm):
            self.differences[name].append(values)

    def read(self, kind, path):
        """Waits for the ports and addresses, which both clusters assign after their response."""
        deadline = time.monotonic() + (30 if all(map(is_listed, self.differences)) else 0.2)
        while time.monotonic() < deadline:
            objects = [cluster.call("GET", path)[1] for cluster in self.clusters]
            if all(is_listed(name) for name, _ in differences_of(kind, *objects)):
                self.requests += 1
                self.compare(kind, *objects)
                return objects
            time.sleep(0.02)
        return self.both(f"GET {kind}", lambda cluster: cluster.call("GET", path), kind)


def with_settings(spec, settings):
    spec = copy.deepcopy(spec)
    for path, value in settings:
        *parents, last = path.split(".")
        parent = spec
        for name in parents:
            if not isinstance(parent.get(name), dict):
                parent[name] = {}
            parent = parent[name]
        parent[last] = copy.deepcopy(value)
    return spec


def generate(kind, number):
    """Returns a description and some settings. Each doubtful setting is used once, and then the valid ones are combined."""
    _, valid, doubtful = KINDS[kind]
    if number < len(doubtful):
        path, value = doubtful[number]
        return f"{path}={json.dumps(value, separators=(',', ':'))[:60]}", [doubtful[number]]
    first = valid[(number - len(doubtful)) % len(valid)]
    return "valid settings", random.sample(valid, min(random.randrange(4), len(valid))) + [first]


def test_object(comparison, kind, number):
    base = KINDS[kind][0]
    name = f"{kind}-{number}"
    what, settings = generate(kind, number)
    spec = with_settings({"Name": name, **base}, settings)
    path = f"{kind}/{name}"
    created = {}

    def create(cluster):
        status, response = cluster.call("POST", f"{kind}/create", spec)
        created[cluster] = status < 400 and (response.get("ID") or response.get("Id"))
        return status, response

    if comparison.both(f"create {kind} with {what}", create) and spec["Name"] == name:
        read = comparison.read(kind, path)
        if read and what == "valid settings":
            comparison.both(f"create {kind} twice", lambda cluster: cluster.call("POST", f"{kind}/create", spec))
            if kind != "networks":
                test_updates(comparison, kind, path, read)
    for cluster, identifier in created.items():
        if identifier:
            cluster.call("DELETE", f"{kind}/{identifier}")


def test_updates(comparison, kind, path, read):
    specs = {cluster: shown["Spec"] for cluster, shown in zip(comparison.clusters, read)}
    comparison.both(f"write {kind} back", lambda cluster: cluster.update(path, specs[cluster]))
    swarm = comparison.clusters[1]
    if swarm.call("GET", path)[1]["Spec"] != specs[swarm]:
        comparison.differences[f"writing {kind} back changes them"].append(specs[swarm])
    if kind == "services":
        comparison.read(kind, path + "?insertDefaults=true")
    settings = [random.choice([setting for setting in KINDS[kind][1] if not setting[0].startswith("Mode")])]
    update = lambda cluster: cluster.update(path, with_settings(specs[cluster], settings))
    if comparison.both(f"update {kind} with {settings[0][0]}", update):
        comparison.read(kind, path)
    outdated = lambda cluster: cluster.call("POST", path + "/update?version=1", specs[cluster])
    comparison.both(f"update {kind} with an old version", outdated)


def test_nodes(comparison):
    paths = {cluster: "nodes/" + cluster.call("GET", "info")[1]["Swarm"]["NodeID"] for cluster in comparison.clusters}
    for number in range(NODE_UPDATES):
        what, settings = generate("nodes", number)
        spec = with_settings(KINDS["nodes"][0], settings)
        if comparison.both(f"update nodes with {what}", lambda cluster: cluster.update(paths[cluster], spec)):
            shown = [{"Spec": cluster.call("GET", path)[1]["Spec"]} for cluster, path in paths.items()]
            comparison.compare("nodes", *shown)
        comparison.both("reset nodes", lambda cluster: cluster.update(paths[cluster], KINDS["nodes"][0]))


def test_other_requests(comparison):
    for kind in [*OBJECTS, "nodes", "tasks"]:
        queries = ["", "?filters={", '?filters={"color":["red"]}', '?filters={"name":["missing"]}', '?filters={"label":["a=b"]}']
        for method, rest in [("GET", query) for query in queries] + [("GET", "/missing"), ("DELETE", "/missing")]:
            comparison.both(f"{method} {kind}{rest}", lambda cluster: cluster.call(method, kind + rest))


def prepare(cluster):
    for node in cluster.call("GET", "nodes")[1]:
        cluster.update("nodes/" + node["ID"], {**node["Spec"], "Availability": "drain"})
    for kind in ["networks", "secrets", "configs"]:
        _, response = cluster.call("POST", f"{kind}/create", {"Name": "used", **KINDS[kind][0]})
        cluster.names[response.get("ID") or response["Id"]] = "$" + kind[:-1]


def main(docker, swarm, seed="1"):
    random.seed(seed)
    comparison = Comparison([Cluster(docker), Cluster(swarm)])
    for cluster in comparison.clusters:
        prepare(cluster)
    for kind, count in OBJECTS.items():
        for number in range(len(KINDS[kind][2]) + count):
            test_object(comparison, kind, number)
    test_nodes(comparison)
    test_other_requests(comparison)

    unlisted = [name for name in comparison.differences if not is_listed(name)]
    for name in sorted(unlisted):
        print(f"{name} ({len(comparison.differences[name])} times): {str(comparison.differences[name][0])[:400]}")
    print(f"{comparison.requests} requests, {len(comparison.differences)} differences, {len(unlisted)} unlisted")
    sys.exit(1 if unlisted or comparison.requests < 1000 else 0)


if __name__ == "__main__":
    main(*sys.argv[1:])
