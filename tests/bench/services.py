#!/usr/bin/env python3
"""Measures services on fresh local clusters with default flags: the time from `service apply` to
a running instance, from `kill -9` of an instance to its next start, from a move's switch to the
new address in DNS, and to place many instances on emulated agents."""

import argparse
import contextlib
import json
import os
import signal
import socket
import statistics
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

TIMEOUT_SECONDS = 60


class Cluster:
    """A local cluster of three masters."""

    def __init__(self, flags: argparse.Namespace, folder: str) -> None:
        self.program, self.folder = flags.holdfast, folder
        self.masters = ",".join(f"127.0.0.1:{flags.port + index}" for index in range(3))

    def run(self, *words: str, text: str = "") -> Any:
        command = [self.program, "--master", self.masters, "-o", "json", *words]
        return json.loads(subprocess.check_output(command, input=text, text=True))

    def apply(self, name: str, instances: int, command: str) -> None:
        definition = {
            "name": name,
            "role": "bench",
            "instances": instances,
            "command": command,
            "resources": {"cpus": 0.1, "mem": "32MiB"},
            "ports": ["main"],
            "volumes": [{"name": "data", "size": "64MiB"}],
        }
        self.run("service", "apply", "-f", "-", text=json.dumps(definition))

    def running(self, name: str) -> set[str]:
        """The ids of a service's running tasks."""
        instances = self.run("service", "inspect", name)["instances"]
        return {instance["task_id"] for instance in instances if instance["state"] == "running"}


@contextlib.contextmanager
def local_cluster(flags: argparse.Namespace, agents: int) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as folder:
        start = ["dev", "--detach", f"--agents={agents}", f"--port={flags.port}", "--dir", folder]
        subprocess.run([flags.holdfast, *start], check=True, stdout=subprocess.DEVNULL)
        try:
            yield Cluster(flags, folder)
        finally:
            subprocess.run([flags.holdfast, "dev", "stop", "--dir", folder], check=True)


def wait_until(condition: Callable[[], object], pause: float = 0.02) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"gave up after {TIMEOUT_SECONDS} s")
        time.sleep(pause)


def start_and_restart(cluster: Cluster, name: str) -> tuple[float, float]:
    """Seconds to start a new service, and to start it again after a kill. Each ends when the
    command has begun and the leader shows its task as running."""
    file = Path(cluster.folder, f"{name}.pids")
    file.touch()
    begin = time.monotonic()
    cluster.apply(name, 1, f"echo $$ >> {file}; exec sleep 3600")
    wait_until(lambda: file.read_text() and cluster.running(name))
    start = time.monotonic() - begin

    first = cluster.running(name)
    begin = time.monotonic()
    os.kill(int(file.read_text()), signal.SIGKILL)
    wait_until(lambda: len(file.read_text().split()) == 2 and cluster.running(name) - first)
    restart = time.monotonic() - begin
    cluster.run("service", "delete", name, "--delete-volumes", "--wait")
    return start, restart


def resolves_to(server: tuple[str, int], name: str, address: str) -> bool:
    """Whether a DNS server answers with this one IPv4 address."""
    labels = b"".join(bytes([len(label)]) + label for label in name.encode().split(b"."))
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(TIMEOUT_SECONDS)
        client.sendto(b"\0\1\0\0\0\1" + bytes(6) + labels + b"\0\0\1\0\1", server)
        return client.recv(512).endswith(socket.inet_aton(address))


def name_delay(cluster: Cluster, server: tuple[str, int], target: str) -> float:
    """Seconds from the switch of a move until a server answers with the target's address."""
    number = cluster.run("service", "move", "db-0", "--to", target)["move_id"]
    wait_until(lambda: resolves_to(server, "db-0.db.holdfast", target), pause=0.005)
    seen = time.time()
    wait_until(lambda: cluster.running("db"))
    return seen - float(cluster.run("move", "inspect", str(number))["ended_at"])


def name_delays(cluster: Cluster, port: int, rounds: int) -> list[float]:
    """Moves an instance between two agents, and looks it up at a third."""
    hosts = ["127.0.0.2", "127.0.0.3", "127.0.0.4"]
    with contextlib.ExitStack() as stack:
        for host, cpus in zip(hosts, [1, 1, 0]):
            command = [cluster.program, "agent", f"--master={cluster.masters}"]
            command += [f"--listen={host}:{port}", f"--dns-listen={host}:{port + 1}"]
            command += [f"--work-dir={cluster.folder}/{host}", f"--resources=cpus:{cpus}"]
            agent = stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
            # This signal also stops the agent's tasks.
            stack.callback(agent.send_signal, signal.SIGUSR1)
        wait_until(lambda: len(cluster.run("agent", "list")) == len(hosts))
        cluster.apply("db", 1, "exec sleep 3600")
        wait_until(lambda: cluster.running("db"))
        server = (hosts[2], port + 1)
        first = int(resolves_to(server, "db-0.db.holdfast", hosts[0]))
        return [name_delay(cluster, server, hosts[(first + it) % 2]) for it in range(rounds)]


def metrics(master: str) -> Any:
    with urllib.request.urlopen(f"http://{master}/metrics/snapshot") as response:
        return json.load(response)


def placement(cluster: Cluster, agents: int, instances: int) -> float:
    """Seconds until all instances of a new service run on emulated agents."""
    swarm = ["bench", "agents", f"--count={agents}", f"--idle={2 * TIMEOUT_SECONDS}"]
    command = [cluster.program, *swarm, "--dir", cluster.folder]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as emulator:
        try:
            wait_until(lambda: len(cluster.run("agent", "list")) == agents, pause=0.25)
            leader = next(it for it in cluster.masters.split(",") if metrics(it)["master/elected"])
            begin = time.monotonic()
            cluster.apply("many", instances, "exec sleep 3600")
            # The pause is the resolution of the result, so the poll must be a cheap one.
            wait_until(lambda: metrics(leader)["master/tasks_running"] == instances, pause=0.05)
            return time.monotonic() - begin
        finally:
            emulator.terminate()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--holdfast", default="target/dist/holdfast", help="the binary")
    parser.add_argument("--port", type=int, default=15050, help="first port of the clusters")
    parser.add_argument("--rounds", type=int, default=10, help="starts, kills and moves")
    parser.add_argument("--agents", type=int, default=100, help="emulated agents")
    parser.add_argument("--instances", type=int, default=1000, help="instances to place on them")
    flags = parser.parse_args()
    # Like Ctrl-C, SIGTERM then stops the clusters.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    with local_cluster(flags, agents=2) as cluster:
        rounds = [start_and_restart(cluster, f"bench{number}") for number in range(flags.rounds)]
    for label, times in zip(["apply to running", "kill to running"], zip(*rounds)):
        print(f"{label}: median {statistics.median(times):.2f} s, worst {max(times):.2f} s")
    with local_cluster(flags, agents=0) as cluster:
        delays = name_delays(cluster, flags.port + 11, flags.rounds)
    print(f"move to DNS: median {statistics.median(delays):.2f} s, worst {max(delays):.2f} s")
    with local_cluster(flags, agents=0) as cluster:
        seconds = placement(cluster, flags.agents, flags.instances)
    print(f"{flags.instances} instances on {flags.agents} emulated agents: {seconds:.2f} s")


if __name__ == "__main__":
    main()
