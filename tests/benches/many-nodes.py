#!/usr/bin/env python3
"""Measures a cluster of real daemons without engines, each in its own namespaces for the network and for processes.

Needs root and an idle computer. For more than 32 nodes, raise net.ipv4.neigh.default.gc_thresh2 and gc_thresh3.
The step `serf` measures as many agents of Debian's package serf on the same network, after it has ended the daemons.
"""

import argparse
import contextlib
import itertools
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
from namespace_cluster import MANAGERS, WAIT_SECONDS_MAX, Cluster, run, send_signal

PARALLEL_JOINS = 10
# Longer than the time for which the connections of the previous step stay open.
SETTLE_SECONDS = 25
GROWTH_COUNT = 1_500
GROWTH_STEP = 150
# Changes with this pause share no work. Their cost includes that of the idle nodes during the pause.
SINGLE_PAUSE_SECONDS = 0.5
SINGLE_COUNT = 20
EMPTY_SERVICES = 40_000
SERVER = "echo ok >index.html; exec busybox httpd -f -p $SWARM_TASK_ADDRESS:8000"


def wait_for(what, condition, began=None):
    began = began or time.monotonic()
    while time.monotonic() - began < WAIT_SECONDS_MAX:
        with contextlib.suppress(OSError):
            if condition():
                return print(f"{what}: {time.monotonic() - began:.1f} s")
        time.sleep(0.25)
    sys.exit(f"{what}: not within {WAIT_SECONDS_MAX} s")


def processor_seconds(process):
    # This is the ID that `clock_getcpuclockid` returns. The clock is much more precise than /proc.
    return time.clock_gettime(~process << 3 | 2)


def memory_mib(process):
    return int(Path(f"/proc/{process}/smaps_rollup").read_text().split("Pss:")[1].split()[0]) / 1024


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
    numbers = itertools.count()

    def cost(count, pause):
        before = sum(map(processor_seconds, processes))
        for number in itertools.islice(numbers, count):
            create_empty(cluster, f"{what}-{number}", **fields(number))
            time.sleep(pause)
        time.sleep(1)
        return (sum(map(processor_seconds, processes)) - before) / count * 1000

    # The first service also starts the listeners and the checks of the firewall.
    cost(1, SINGLE_PAUSE_SECONDS)
    first_single = cost(SINGLE_COUNT, SINGLE_PAUSE_SECONDS)
    series = [cost(GROWTH_STEP, 0) for _ in range(GROWTH_COUNT // GROWTH_STEP)]
    time.sleep(5)
    last_single = cost(SINGLE_COUNT, SINGLE_PAUSE_SECONDS)
    for how, first, last in ("in a series", series[0], series[-1]), ("alone", first_single, last_single):
        print(f"{what} {how}: {first:.1f} ms for the first, {last:.1f} ms for number {GROWTH_COUNT}")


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


if __name__ == "__main__":
    main()
