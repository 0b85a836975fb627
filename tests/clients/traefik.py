"""Sends requests through Traefik to a service with three replicas, while the service is updated several times.

    traefik.py measure PROGRAM SWARM_SOCKET DOCKER_SOCKET RESULT
    traefik.py compare RESULT_OF_DOCKER RESULT_OF_SWARM

`measure` starts Traefik twice as a service of the cluster at $DOCKER_HOST. Its provider `swarm` reads the services from
SWARM_SOCKET, and its provider `docker` reads the containers from DOCKER_SOCKET. `compare` fails if more requests have
failed or were slow on Swarm than on Docker.
"""

import json
import subprocess
import sys
import threading
import time
import urllib.request
from pathlib import Path

UPDATES = 5
REQUESTS_PER_SECOND = 20
SLOW_SECONDS = 1
DEADLINE_SECONDS = 300
PORTS = {"swarm": 8081, "docker": 8082}
# The program needs the dynamic loader, but no libraries.
LOADER = "/lib64/ld-linux-x86-64.so.2"
# After the stop signal, the task reports that it is unhealthy and responds for a while, so that Traefik can remove it.
SERVER = """
trap 'touch /stopping; sleep 6; exit' TERM
mkdir /www
hostname > /www/index.html
httpd -p 8000 -h /www
while :; do sleep 0.1; done
"""
HEALTH_CHECK = ["--health-cmd=test ! -e /stopping", "--health-interval=1s", "--health-retries=1"]
LABELS = [
    "traefik.enable=true",
    "traefik.http.routers.web.rule=PathPrefix(`/`)",
    "traefik.http.services.web.loadbalancer.server.port=8000",
]


def docker(*arguments):
    run = subprocess.run(["docker", *arguments], capture_output=True, text=True)
    if run.returncode != 0:
        sys.exit(f"docker {' '.join(arguments)} failed: {run.stderr}")
    return run.stdout.strip()


def wait_until(what, is_done):
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not is_done():
        if time.monotonic() > deadline:
            sys.exit(f"timed out while waiting until {what}\n" + docker("service", "ps", "--no-trunc", "web"))
        time.sleep(0.1)


def start_traefik(program, provider, socket):
    mounts = [(program, "/traefik"), (LOADER, LOADER), (socket, "/api.sock")]
    options = [f"--mount=type=bind,source={source},target={target}" for source, target in mounts]
    settings = {"endpoint": "unix:///api.sock", "network": "front", "exposedbydefault": "false"}
    if provider == "swarm":
        settings["refreshseconds"] = "1"
    arguments = [f"--providers.{provider}.{name}={value}" for name, value in settings.items()]
    port = f"--publish=mode=host,published={PORTS[provider]},target=80"
    docker("service", "create", "--detach", f"--name=traefik-{provider}", "--network=front", port, *options, "busybox",
           "/traefik", "--entrypoints.web.address=:80", "--log.level=INFO", *arguments)


def request(provider):
    """Returns the error of a request, its duration in seconds, and the time of its start for a comparison with logs."""
    started, clock, error = time.monotonic(), time.strftime("%H:%M:%S", time.gmtime()), None
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{PORTS[provider]}/", timeout=10) as response:
            response.read()
    except Exception as failure:
        error = str(failure)
    return error, time.monotonic() - started, clock


def send_requests(provider, results, stop):
    """Sends requests at a constant rate, also while earlier ones wait for a response."""
    threads, next_at = [], time.monotonic()
    while not stop.is_set():
        thread = threading.Thread(target=lambda: results.append(request(provider)))
        thread.start()
        threads.append(thread)
        next_at += 1 / REQUESTS_PER_SECOND
        time.sleep(max(0, next_at - time.monotonic()))
    for thread in threads:
        thread.join()


def update(number):
    docker("service", "update", "--detach", f"--env-add=UPDATE={number}", "web")
    state = "{{.Spec.TaskTemplate.ContainerSpec.Env}} {{.UpdateStatus.State}}"
    wait_until(
        f"update {number} has completed",
        lambda: docker("service", "inspect", "--format", state, "web") == f"[UPDATE={number}] completed",
    )


def measure(program, sockets):
    """Returns the number of all, failed and slow requests, and when they occurred, for each provider."""
    docker("network", "create", "--driver=overlay", "front")
    # The provider `swarm` reads the labels of the service, and the provider `docker` those of its containers.
    labels = [f"--{kind}={label}" for kind in ["label", "container-label"] for label in LABELS]
    docker("service", "create", "--detach", "--name=web", "--network=front", "--replicas=3", "--update-monitor=0s",
           "--stop-signal=TERM", *HEALTH_CHECK, *labels, "busybox", "sh", "-c", SERVER)
    for provider, socket in sockets.items():
        start_traefik(program, provider, socket)
    for provider in sockets:
        wait_until(f"the provider {provider} finds the service", lambda: request(provider)[0] is None)

    results, stop = {provider: [] for provider in sockets}, threading.Event()
    clients = [
        threading.Thread(target=send_requests, args=(provider, results[provider], stop), daemon=True)
        for provider in sockets
    ]
    for client in clients:
        client.start()
    for number in range(UPDATES):
        update(number)
    stop.set()
    for client in clients:
        client.join()
    docker("service", "rm", "web", *[f"traefik-{provider}" for provider in sockets])

    def summary(requests):
        errors = [f"{clock} {error}" for error, _, clock in requests if error]
        slow = [f"{clock} {duration:.2f} s" for _, duration, clock in requests if duration > SLOW_SECONDS]
        problems = sorted({*errors, *slow})
        return {"requests": len(requests), "failed": len(errors), "slow": len(slow), "problems": problems}

    return {provider: summary(requests) for provider, requests in results.items()}


def compare(docker_result, swarm_result):
    """Prints both results, and returns `True` if Swarm is at least as good as Docker."""
    print(f"{'provider':10}{'cluster':10}{'requests':>10}{'failed':>10}{'slow':>10}  problems (UTC)")
    for provider in PORTS:
        for cluster, result in [("Docker", docker_result), ("Swarm", swarm_result)]:
            requests, failed, slow, problems = result[provider].values()
            print(f"{provider:10}{cluster:10}{requests:10}{failed:10}{slow:10}  {', '.join(problems)}")
    counts = [(provider, what) for provider in PORTS for what in ["failed", "slow"]]
    return all(swarm_result[provider][what] <= docker_result[provider][what] for provider, what in counts)


match sys.argv[1:]:
    case ["measure", program, swarm_socket, docker_socket, result]:
        Path(result).write_text(json.dumps(measure(program, {"swarm": swarm_socket, "docker": docker_socket})))
    case ["compare", docker_result, swarm_result]:
        if not compare(*[json.loads(Path(result).read_text()) for result in [docker_result, swarm_result]]):
            sys.exit("more requests have failed or were slow on Swarm than on Docker")
    case _:
        sys.exit(__doc__)
