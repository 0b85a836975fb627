#!/usr/bin/env python3
"""Measures a cluster of real daemons without engines, each in its own namespaces for the network and for processes.

Needs root and an idle computer. For more than 32 nodes, raise net.ipv4.neigh.default.gc_thresh2 and gc_thresh3.
The step `serf` measures as many agents of Debian's package serf on the same network, after it has ended the daemons.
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
GROWTH_COUNT = 1_500
GROWTH_STEP = 150
EMPTY_SERVICES = 40_000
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


def lasting_processes(cluster, nodes):
    """Omits short-lived programs, such as `nft`."""
    processes = set(cluster.processes(nodes))
    time.sleep(2)
    return processes & set(cluster.processes(nodes))


def measure_idle(cluster, seconds, what="idle worker", workers=None):
    time.sleep(SETTLE_SECONDS)
    workers = workers or cluster.nodes[MANAGERS:]
    processes = lasting_processes(cluster, workers)

    def read():
        deaths = cluster.count_in_logs("node marked dead")
        return sum(map(processor_seconds, processes)), cluster.sent_bytes(workers), deaths

    before = read()
    time.sleep(seconds)
    processor, sent, deaths = (now - then for now, then in zip(read(), before))
    total_seconds = seconds * len(workers)
    print(
        f"{what}: {100 * processor / total_seconds:.3f} % of a core, {sent / total_seconds / 1000:.2f} kB/s,",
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


def create_empty(cluster, name, **fields):
    task = {"ContainerSpec": {"Command": ["true"]}, "Runtime": "process"}
    spec = {"Name": name, "TaskTemplate": task, "Mode": {"Replicated": {"Replicas": 0}}}
    cluster.request("POST", "/services/create", spec | fields)


def measure_growth(cluster, what, fields):
    """Prints the processor time of all nodes for one of the first services, and for one of the last."""
    processes = lasting_processes(cluster, cluster.nodes)
    costs = []
    for first in range(0, GROWTH_COUNT, GROWTH_STEP):
        before = sum(map(processor_seconds, processes))
        for number in range(first, first + GROWTH_STEP):
            create_empty(cluster, f"{what}-{number}", **fields(number))
        time.sleep(1)
        costs.append((sum(map(processor_seconds, processes)) - before) / GROWTH_STEP * 1000)
    print(f"{what}: {costs[0]:.1f} ms for the first, {costs[-1]:.1f} ms for number {GROWTH_COUNT}")


def add_routes(cluster):
    measure_growth(cluster, "route", lambda number: {"Labels": {"swarm.http.host": f"{number}.example.com"}})


def add_ports(cluster):
    port = lambda number: {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 10_000 + number}
    measure_growth(cluster, "port", lambda number: {"EndpointSpec": {"Ports": [port(number)]}})


def add_services(cluster, seconds):
    with ThreadPoolExecutor(PARALLEL_JOINS) as pool:
        list(pool.map(lambda number: create_empty(cluster, f"empty-{number}"), range(EMPTY_SERVICES)))
    measure_idle(cluster, seconds, f"idle manager with {EMPTY_SERVICES} services", cluster.nodes[:MANAGERS])


def measure_serf(cluster, seconds):
    cluster.power_off(cluster.nodes)
    key = run("serf keygen")
    for node in cluster.nodes:
        cluster.spawn(node, f"serf agent -node n{node} -bind 10.88.0.{node} -encrypt {key} -log-level err")
    time.sleep(5)
    began = time.monotonic()
    with ThreadPoolExecutor(PARALLEL_JOINS) as pool:
        list(pool.map(lambda node: run(f"{cluster.on(node)} serf join 10.88.0.1"), cluster.nodes[1:]))
    alive = lambda: run(f"{cluster.on(1)} serf members").count("alive")
    wait_for("Serf: all nodes have joined", lambda: alive() == len(cluster.nodes), began)
    measure_idle(cluster, seconds, "Serf: idle agent")


def main():
    steps = {
        "idle": lambda cluster: measure_idle(cluster, options.idle_seconds),
        "tasks": start_tasks,
        "tenth": lose_tenth,
        "leader": lose_leader,
        "power": fail_power,
        "starve": starve,
        "routes": add_routes,
        "ports": add_ports,
        "services": lambda cluster: add_services(cluster, options.idle_seconds),
        "serf": lambda cluster: measure_serf(cluster, options.idle_seconds),
    }
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("nodes", type=int, choices=range(MANAGERS + 1, 254), metavar="nodes")
    parser.add_argument("--steps", nargs="+", choices=steps, default=list(steps)[:6], help="the faults need `tasks`")
    parser.add_argument("--idle-seconds", type=int, default=300)
    parser.add_argument(
        "--manager-niceness",
        type=int,
        default=0,
        help="-20 treats managers like machines of their own. With 0, a busy computer gives them the share of a worker",
    )
    options = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    cluster = Cluster(options.program, options.nodes, options.manager_niceness)
    try:
        cluster.create()
        join(cluster)
        for step in options.steps:
            steps[step](cluster)
    finally:
        cluster.remove()


main()
