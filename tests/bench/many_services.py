#!/usr/bin/env python3
"""Measures the leader's CPU time to apply one service, to restart one and to idle, among growing
numbers of services, and for one restart in the rolling update of a growing service. One master runs
with emulated agents. The time for a change is that of its `--wait` command, and includes the idle
time meanwhile."""

import argparse
import json
import signal
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

TIMEOUT_SECONDS = 3600
SERVICES_PER_FILE = 10
# A service that waits for an offer is polled, so the cluster grows in steps.
SERVICES_PER_STEP = 50
DEFINITION = {
    "role": "bench",
    "command": "sleep 3600",
    "resources": {"cpus": 0.1, "mem": "32MiB"},
    "ports": ["main"],
    "volumes": [{"name": "data", "size": "64MiB"}],
}


class Cluster:
    """A local cluster of one master."""

    def __init__(self, flags: argparse.Namespace, folder: str) -> None:
        self.command = [flags.holdfast, f"--master=127.0.0.1:{flags.port}", "-o", "json"]
        self.pid = json.loads(Path(folder, "cluster.json").read_text())["masters"][0]["pid"]
        self.services = 0

    def run(self, *words: str, text: str = "") -> str:
        command = [*self.command, *words]
        result = subprocess.run(command, input=text, text=True, capture_output=True, check=False)
        if result.returncode:
            raise SystemExit(f"{' '.join(words)}: {result.stderr}")
        return result.stdout

    def add(self, count: int, *options: str) -> None:
        names = [f"s{self.services + it}" for it in range(count)]
        files = [json.dumps({"name": name, **DEFINITION}) for name in names]
        self.run("service", "apply", "-f", "-", *options, text="\n---\n".join(files))
        self.services += count

    def grow(self, count: int) -> None:
        while self.services < count:
            batch = min(SERVICES_PER_FILE, count - self.services)
            waits = (self.services + batch) % SERVICES_PER_STEP < SERVICES_PER_FILE
            self.add(batch, *(["--wait"] if waits else []))
        self.wait_for("service", lambda found: all(it["state"] == "ready" for it in found))

    def wait_for(self, noun: str, condition: Callable[[Any], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition(json.loads(self.run(noun, "list"))):
            if time.monotonic() > deadline:
                raise SystemExit(f"the {noun}s are not ready after {TIMEOUT_SECONDS} s")
            time.sleep(1)

    def cost(self, rounds: int, action: Callable[[int], object]) -> float:
        """The median of the master's CPU time for an action, in milliseconds."""
        clock = (~self.pid << 3) | 2  # What clock_getcpuclockid(3) returns on Linux
        times = []
        for number in range(rounds):
            before = time.clock_gettime(clock)
            action(number)
            times.append(1000 * (time.clock_gettime(clock) - before))
        return statistics.median(times)


def measure(cluster: Cluster, count: int, rounds: int) -> dict[str, float]:
    cluster.grow(count - rounds)
    return {
        "apply": cluster.cost(rounds, lambda _: cluster.add(1, "--wait")),
        "restart": cluster.cost(
            rounds, lambda number: cluster.run("service", "restart", f"s{number}", "--wait")
        ),
        "idle second": cluster.cost(1, lambda _: time.sleep(rounds)) / rounds,
    }


def rolling_restart(cluster: Cluster, instances: int, rounds: int) -> float:
    """The milliseconds for one restart in a rolling update."""
    name, wait = f"rolling{instances}", ["--wait", f"--timeout={TIMEOUT_SECONDS}s"]
    file = {"name": name, "instances": instances, "max_unavailable": 5, **DEFINITION}
    cluster.run("service", "apply", "-f", "-", *wait, text=json.dumps(file))
    total = cluster.cost(rounds, lambda _: cluster.run("service", "restart", name, *wait))
    cluster.run("service", "delete", name, "--yes", *wait)
    return total / instances


def report_updates(cluster: Cluster, flags: argparse.Namespace) -> None:
    smallest = 0.0
    for count in sorted(flags.instances):
        cost = rolling_restart(cluster, count, min(3, max(flags.instances) // count))
        smallest = smallest or cost
        print(f"{count} instances: one restart {cost:.1f} ms ({cost / smallest:.2f}x)", flush=True)


def report_services(cluster: Cluster, flags: argparse.Namespace) -> None:
    first: dict[str, float] = {}
    for count in sorted(flags.services):
        costs = measure(cluster, count, flags.rounds)
        first = first or costs
        cells = [f"{name} {ms:.1f} ms ({ms / first[name]:.2f}x)" for name, ms in costs.items()]
        print(f"{cluster.services} services: {', '.join(cells)}", flush=True)


@contextmanager
def local_cluster(flags: argparse.Namespace) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as folder:
        start = ["dev", "--detach", "--masters=1", "--agents=0", f"--port={flags.port}"]
        swarm = ["bench", "agents", f"--count={flags.agents}", f"--idle={TIMEOUT_SECONDS}"]
        quiet = subprocess.DEVNULL
        subprocess.run([flags.holdfast, *start, "--dir", folder], check=True, stdout=quiet)
        with subprocess.Popen([flags.holdfast, *swarm, "--dir", folder], stdout=quiet) as emulator:
            try:
                yield Cluster(flags, folder)
            finally:
                emulator.terminate()
                subprocess.run([flags.holdfast, "dev", "stop", "--dir", folder], check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--holdfast", default="target/dist/holdfast", help="the binary")
    parser.add_argument("--port", type=int, default=15050, help="first port of the cluster")
    parser.add_argument("--rounds", type=int, default=15, help="changes and idle seconds")
    parser.add_argument("--agents", type=int, default=100, help="emulated agents")
    parser.add_argument(
        "--services", type=int, nargs="*", default=[100, 1000, 10000], help="sizes to measure"
    )
    parser.add_argument(
        "--instances", type=int, nargs="*", default=[25, 400], help="sizes of the rolling update"
    )
    flags = parser.parse_args()
    # Like Ctrl-C, SIGTERM then stops the cluster.
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    # Each part has its own cluster, because a deleted service with volumes counts toward the limit.
    for report in report_updates, report_services:
        with local_cluster(flags) as cluster:
            cluster.wait_for("agent", lambda found: len(found) == flags.agents)
            report(cluster, flags)


if __name__ == "__main__":
    main()
