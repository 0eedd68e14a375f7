#!/usr/bin/env python3
"""Compares the time and the leader's memory per item for files of 500 and 5,000 volumes, and checks
that a loop of unchanged applies evicts nothing from the audit log."""

import argparse
import json
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, build_opener

from checks import run

RATIO_MAX = 1.5


class Cluster:
    def __init__(self, flags: argparse.Namespace, folder: Path) -> None:
        self.folder, self.address = folder, f"127.0.0.1:{flags.port}"
        self.command = [flags.holdfast, f"--master={self.address}"]

    def server(self) -> Any:
        with build_opener(ProxyHandler({})).open(f"http://{self.address}/api/v1/server") as response:
            return json.load(response)

    def memory_kib(self, key: str) -> int:
        """Returns the largest value of a key in /proc/PID/status among the masters."""
        masters = json.loads((self.folder / "cluster.json").read_text())["masters"]
        lines = [line for it in masters for line in Path(f"/proc/{it['pid']}/status").read_text().splitlines()]
        return max(int(line.split()[1]) for line in lines if line.startswith(key))

    def apply(self, count: int, change: str, *flags: str, role: str = "db") -> float:
        """Applies a file of volumes, checks the change of each, and returns the seconds."""
        file = json.dumps({"volumes": [{"id": f"tenant-{n}", "role": role, "size": "1MiB"} for n in range(count)]})
        start = time.monotonic()
        result = run(*self.command, "apply", "-f", "-", "-o", "json", *flags, text=file)
        seconds = time.monotonic() - start
        if [it["change"] for it in json.loads(result)["volumes"]] != [change] * count:
            raise SystemExit(f"not all {count} volumes are {change}")
        return seconds


@contextmanager
def started(flags: argparse.Namespace) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as name:
        size = f"--masters={flags.masters}", f"--agents={flags.agents}"
        try:
            run(flags.holdfast, "dev", "--detach", *size, f"--port={flags.port}", f"--dir={name}")
            yield Cluster(flags, Path(name))
        finally:
            subprocess.run([flags.holdfast, "dev", "stop", f"--dir={name}"], check=False, capture_output=True)


def costs_per_item(flags: argparse.Namespace, count: int) -> dict[str, float]:
    with started(flags) as cluster:
        # The costs of a first call would favour the larger file.
        cluster.apply(10, "created", "--wait", role="warm-up")
        term, memory = cluster.server()["term"], cluster.memory_kib("VmRSS")
        costs = {
            "dry run, ms": 1000 * cluster.apply(count, "created", "--dry-run"),
            "creation, ms": 1000 * cluster.apply(count, "created", "--wait", "--timeout=150s"),
            "unchanged, ms": 1000 * cluster.apply(count, "unchanged"),
            "peak memory, KiB": cluster.memory_kib("VmHWM") - memory,
        }
        if cluster.server()["term"] != term:
            raise SystemExit(f"{count} items have caused an election")
        return {name: cost / count for name, cost in costs.items()}


def sizes(flags: argparse.Namespace) -> None:
    small, large = costs_per_item(flags, 500), costs_per_item(flags, 5000)
    for name, cost in small.items():
        print(f"{name} per item: {cost:.2f} for 500, {large[name]:.2f} for 5,000, ratio {large[name] / cost:.2f}")
    if any(large[name] > RATIO_MAX * cost for name, cost in small.items()):
        raise SystemExit(f"the limit of each ratio is {RATIO_MAX}")


def loop(flags: argparse.Namespace) -> None:
    with started(flags) as cluster:
        run(*cluster.command, "quota", "set", "evidence", "--limit=cpus:1")
        cluster.apply(200, "created", "--wait", "--timeout=150s")
        memory = cluster.memory_kib("VmRSS")
        seconds = sum(cluster.apply(200, "unchanged") for _ in range(flags.applies))
        if "evidence" not in run(*cluster.command, "audit", "list", "--after=0"):
            raise SystemExit("the audit log has lost its first change")
        growth = (cluster.memory_kib("VmRSS") - memory) / 1024
        print(f"{flags.applies} unchanged applies in {seconds:.0f} s evicted nothing; memory grew by {growth:.1f} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("holdfast")
    parser.add_argument("--only", choices=["sizes", "loop"])
    parser.add_argument("--applies", type=int, default=5000)
    parser.add_argument("--masters", type=int, default=3)
    parser.add_argument("--agents", type=int, default=2)
    parser.add_argument("--port", type=int, default=15050)
    flags = parser.parse_args()
    for part in sizes, loop:
        if flags.only in (None, part.__name__):
            part(flags)


if __name__ == "__main__":
    main()
