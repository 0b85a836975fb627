#!/usr/bin/env python3
"""Measures a cluster of real daemons without engines, each in its own network namespace.

Needs root and an idle computer. For more than 32 nodes, raise net.ipv4.neigh.default.gc_thresh2 and gc_thresh3.
"""

import argparse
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
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

MANAGERS = 3
PARALLEL_JOINS = 10
WAIT_SECONDS_MAX = 120
# Longer than the time for which the connections of the previous step stay open.
SETTLE_SECONDS = 25
SERVER = "echo ok >index.html; exec busybox httpd -f -p $SWARM_TASK_ADDRESS:8000"


def run(command):
    result = subprocess.run(shlex.split(command), capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    if result.returncode:
        sys.exit(f"{command}: {result.stderr}")
    return result.stdout.strip()


def wait_for(what, condition, began=None):
    began = began or time.monotonic()
    while time.monotonic() - began < WAIT_SECONDS_MAX:
        with contextlib.suppress(OSError):
            if condition():
                return print(f"{what}: {time.monotonic() - began:.1f} s")
        time.sleep(0.25)
    sys.exit(f"{what}: not within {WAIT_SECONDS_MAX} s")


def send_signal(processes, number):
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, number)


def processor_seconds(process):
    # This is the ID that `clock_getcpuclockid` returns. The clock is much more precise than /proc.
    return time.clock_gettime(~process << 3 | 2)


def memory_mib(process):
    return int(Path(f"/proc/{process}/smaps_rollup").read_text().split("Pss:")[1].split()[0]) / 1024


class Cluster:
    def __init__(self, program, count):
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
            command = f"setsid --fork nsenter --net=/run/netns/{self.namespace(node)} {self.command(node)} {daemon}"
            with open(f"{state}.log", "a") as log:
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
        for mount in filter(os.path.ismount, self.folder.iterdir()):
            run(f"umount --recursive {mount}")
        shutil.rmtree(self.folder)

    def get(self, path, node=1):
        with contextlib.closing(http.client.HTTPConnection("swarm")) as client:
            client.sock = socket.socket(socket.AF_UNIX)
            client.sock.settimeout(10)
            client.sock.connect(f"{self.folder}/{node}.sock")
            client.request("GET", path)
            response = client.getresponse()
            if response.status != 200:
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


def join(cluster):
    def join_one(node, token):
        run(f"{cluster.command(node)} join --advertise-addr 10.88.0.{node} --token {token} 10.88.0.1:2377")

    wait_for("daemons have started", lambda: all(cluster.get("/info", node) for node in cluster.nodes))
    began = time.monotonic()
    run(f"{cluster.command(1)} init --advertise-addr 10.88.0.1")
    for node in cluster.nodes[1:MANAGERS]:
        join_one(node, run(f"{cluster.command(1)} join-token -q manager"))
    token = run(f"{cluster.command(1)} join-token -q worker")
    with ThreadPoolExecutor(PARALLEL_JOINS) as pool:
        list(pool.map(lambda node: join_one(node, token), cluster.nodes[MANAGERS:]))
    wait_for("all nodes have joined", cluster.is_ready, began)


def measure_idle(cluster, seconds):
    time.sleep(SETTLE_SECONDS)
    workers = cluster.nodes[MANAGERS:]
    # Short-lived programs, such as `nft`, do not count.
    processes = set(cluster.processes(workers))
    time.sleep(2)
    processes &= set(cluster.processes(workers))

    def read():
        deaths = cluster.count_in_logs("node marked dead")
        return sum(map(processor_seconds, processes)), cluster.sent_bytes(workers), deaths

    before = read()
    time.sleep(seconds)
    processor, sent, deaths = (now - then for now, then in zip(read(), before))
    total_seconds = seconds * len(workers)
    print(
        f"idle worker: {100 * processor / total_seconds:.3f} % of a core, {sent / total_seconds / 1000:.2f} kB/s,",
        f"{sum(map(memory_mib, processes)) / len(workers):.1f} MiB; {deaths} reports of failed nodes",
    )


def start_tasks(cluster):
    options = f"--detach --name web --runtime process --replicas {len(cluster.nodes)} --publish 8080:8000"
    run(f"{cluster.command(1)} service create {options} sh -c '{SERVER}'")
    wait_for("all tasks run", cluster.runs_all_tasks)


def cut_off(cluster, what, lost):
    ids = {node["ID"] for number, node in cluster.listed_nodes().items() if number in lost}
    manager = next(node for node in cluster.nodes if node not in lost)
    cluster.set_links(lost, "down")
    wait_for(
        f"{what} cut off, tasks run elsewhere",
        lambda: cluster.runs_all_tasks(lambda task: task.get("NodeID") not in ids, manager),
    )
    cluster.set_links(lost, "up")
    wait_for("reconnected, all nodes are ready", cluster.is_ready)


def lose_tenth(cluster):
    cut_off(cluster, "a tenth", cluster.nodes[-len(cluster.nodes) // 10 :])


def lose_leader(cluster):
    nodes = cluster.listed_nodes().items()
    cut_off(cluster, "leader", [number for number, node in nodes if node.get("ManagerStatus", {}).get("Leader")])


def fail_power(cluster):
    old = {task["ID"] for task in cluster.get("/tasks") if task["Status"]["State"] == "running"}
    cluster.power_off(cluster.nodes)
    began = time.monotonic()
    cluster.start(cluster.nodes)
    wait_for(
        "power failure, all tasks run again",
        lambda: cluster.is_ready() and cluster.runs_all_tasks(lambda task: task["ID"] not in old),
        began,
    )


def starve(cluster):
    """For a minute, the nodes take turns, and all of them together run for a twentieth of the time."""
    groups = [cluster.processes([node]) for node in cluster.nodes]
    send_signal(sum(groups, []), signal.SIGSTOP)
    end = time.monotonic() + 60
    while time.monotonic() < end:
        for processes in groups:
            send_signal(processes, signal.SIGCONT)
            time.sleep(0.002)
            send_signal(processes, signal.SIGSTOP)
            time.sleep(0.038)
    send_signal(sum(groups, []), signal.SIGCONT)
    began = time.monotonic()
    # The update proves that the managers work again, and do not only repeat the state from before.
    old = {task["ID"] for task in cluster.get("/tasks")}
    run(f"{cluster.command(1)} service update --detach --force --update-parallelism 0 web")
    wait_for(
        "after starvation, all nodes are ready and all tasks replaced",
        lambda: cluster.is_ready() and cluster.runs_all_tasks(lambda task: task["ID"] not in old),
        began,
    )


def main():
    steps = {
        "idle": lambda cluster: measure_idle(cluster, options.idle_seconds),
        "tasks": start_tasks,
        "tenth": lose_tenth,
        "leader": lose_leader,
        "power": fail_power,
        "starve": starve,
    }
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("nodes", type=int, choices=range(MANAGERS + 1, 254), metavar="nodes")
    parser.add_argument("--steps", nargs="+", choices=steps, default=list(steps), help="the faults need `tasks`")
    parser.add_argument("--idle-seconds", type=int, default=300)
    options = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    cluster = Cluster(options.program, options.nodes)
    try:
        cluster.create()
        join(cluster)
        for step in options.steps:
            steps[step](cluster)
    finally:
        cluster.remove()


main()
