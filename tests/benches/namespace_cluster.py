"""Real daemons without engines, each in its own namespaces for the network and for processes."""

import contextlib
import http.client
import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

MANAGERS = 3
WAIT_SECONDS_MAX = 120


def run(command):
    result = subprocess.run(shlex.split(command), capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    if result.returncode:
        sys.exit(f"{command}: {result.stderr}")
    return result.stdout.strip()


def send_signal(processes, number):
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, number)


class Cluster:
    def __init__(self, program, count, manager_niceness):
        self.manager_niceness = manager_niceness
        self.program = os.path.abspath(program)
        self.nodes = range(1, count + 1)
        self.folder = Path(tempfile.mkdtemp(prefix="nodes-"))
        self.folder.chmod(0o711)
        self.switch = self.namespace("switch")

    def namespace(self, node):
        return f"{self.folder.name}-{node}"

    def command(self, node):
        return f"{self.program} -H unix://{self.folder}/{node}.sock"

    def create(self):
        run(f"ip netns add {self.switch}")
        run(f"ip -n {self.switch} link add br0 up type bridge")
        for node in self.nodes:
            own = self.namespace(node)
            run(f"ip netns add {own}")
            run(f"ip -n {self.switch} link add p{node} up master br0 type veth peer name eth0 netns {own}")
            for step in "link set lo up", f"address add 10.88.0.{node}/24 dev eth0", "link set eth0 up":
                run(f"ip -n {own} {step}")
        self.start(self.nodes)

    def start(self, nodes):
        for node in nodes:
            state = self.folder / str(node)
            daemon = f"daemon --engine none --node-name n{node} --state-dir {state} --secrets-dir {state}s"
            self.spawn(node, f"{self.command(node)} {daemon}")

    def on(self, node):
        return f"nsenter --net=/run/netns/{self.namespace(node)}"

    def spawn(self, node, program):
        # As on a real machine, a node only sees its own processes, and the first one reaps the others.
        niceness = self.manager_niceness if node <= MANAGERS else 0
        # If the kernel schedules sessions as groups, only the niceness of the session counts.
        weigh = f"echo {niceness} >/proc/self/autogroup; " if niceness else ""
        shell = f"sh -c '{weigh}nice -n {niceness} {program}; exit'"
        command = f"setsid --fork {self.on(node)} unshare --pid --fork --mount-proc {shell}"
        with open(self.folder / f"{node}.log", "a") as log:
            subprocess.run(shlex.split(command), stdout=log, stderr=log, check=True)

    def processes(self, nodes):
        paths = [Path("/run/netns", self.namespace(node)) for node in nodes]
        namespaces = {path.stat().st_ino for path in paths if path.exists()}
        found = []
        for name in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError):
                if os.stat(f"/proc/{name}/ns/net").st_ino in namespaces:
                    found.append(int(name))
        return found

    def power_off(self, nodes):
        for number in signal.SIGSTOP, signal.SIGKILL:
            send_signal(self.processes(nodes), number)
        while self.processes(nodes):
            time.sleep(0.1)

    def set_links(self, nodes, state):
        for node in nodes:
            run(f"ip -n {self.switch} link set p{node} {state}")

    def remove(self):
        self.power_off(self.nodes)
        for namespace in Path("/run/netns").glob(self.namespace("*")):
            run(f"ip netns delete {namespace.name}")
        shutil.rmtree(self.folder)

    def get(self, path, node=1):
        return self.request("GET", path, None, node)

    def request(self, method, path, body, node=1):
        with contextlib.closing(http.client.HTTPConnection("swarm")) as client:
            client.sock = socket.socket(socket.AF_UNIX)
            client.sock.settimeout(10)
            client.sock.connect(f"{self.folder}/{node}.sock")
            client.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
            response = client.getresponse()
            if response.status >= 300:
                raise OSError(f"{path}: {response.read()}")
            return json.load(response)

    def listed_nodes(self):
        return {int(node["Description"]["Hostname"][1:]): node for node in self.get("/nodes")}

    def is_ready(self):
        return sum(node["Status"]["State"] == "ready" for node in self.get("/nodes")) == len(self.nodes)

    def runs_all_tasks(self, counts=lambda task: True, manager=1):
        tasks = [task for task in self.get("/tasks", manager) if counts(task)]
        return sum(task["DesiredState"] == task["Status"]["State"] == "running" for task in tasks) == len(self.nodes)

    def sent_bytes(self, nodes):
        links = {link["ifname"]: link for link in json.loads(run(f"ip -n {self.switch} -json -stats link"))}
        return sum(links[f"p{node}"]["stats64"]["rx"]["bytes"] for node in nodes)

    def count_in_logs(self, text):
        return sum(log.read_text().count(text) for log in self.folder.glob("*.log"))
