#!/usr/bin/env python3
"""Measures, as root, the CPU time of a command check beside a plain `sh -c true`, the time in which
the primary's name follows its check, the time in which a frozen file system ends readiness, and the
time in which an unusable backup target is reported."""

import argparse
import json
import os
import resource
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any


def run(*words: object, text: str = "") -> str:
    return subprocess.run(list(map(str, words)), input=text, text=True, stdout=subprocess.PIPE, check=True).stdout


def seconds_until(condition: Callable[[], bool]) -> float:
    start = time.monotonic()
    while not condition():
        if time.monotonic() - start > 120:
            raise SystemExit("the condition does not hold after two minutes")
        time.sleep(0.02)
    return time.monotonic() - start


class Cluster:
    def __init__(self, flags: argparse.Namespace, folder: Path) -> None:
        self.command, self.folder, self.dns_port = [flags.holdfast, f"--master=127.0.0.1:{flags.port}"], folder, flags.port + 53

    def apply(self, name: str, **keys: Any) -> None:
        file = {"name": name, "role": "bench", "command": "exec sleep 3600", "resources": {"cpus": 1, "mem": "64MiB"}}
        run(*self.command, "service", "apply", "-f", "-", "--wait", text=json.dumps(file | keys))

    def inspect(self, name: str) -> Any:
        return json.loads(run(*self.command, "service", "inspect", name, "-o", "json"))

    def delete(self, name: str) -> None:
        run(*self.command, "service", "delete", name, "--wait")


def plain_shell_ms() -> float:
    def used() -> float:
        return sum(sum(resource.getrusage(it)[:2]) for it in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))

    before, rounds = used(), 2000
    for _ in range(rounds):
        os.waitpid(os.posix_spawn("/bin/sh", ["sh", "-c", "true"], {}), 0)
    return (used() - before) / rounds * 1000


def check_cost(cluster: Cluster) -> None:
    """Counts the time of the supervisor and of all its children."""
    count, parent = cluster.folder / "count", cluster.folder / "parent"
    ready = {"command": f"echo >> {count}", "interval": "10ms"}
    cluster.apply("cost", command=f"echo $PPID > {parent}; exec sleep 3600", ready=ready)
    stat = Path("/proc", parent.read_text().strip(), "stat")

    def sample() -> tuple[float, int]:
        ticks = sum(map(int, stat.read_text().rpartition(")")[2].split()[11:15]))
        return ticks / os.sysconf("SC_CLK_TCK"), count.stat().st_size

    first = sample()
    time.sleep(10)
    used, checks = (after - before for before, after in zip(first, sample(), strict=True))
    cluster.delete("cost")
    own, plain = used / checks * 1000, plain_shell_ms()
    print(f"command check: {own:.2f} ms, sh -c true: {plain:.2f} ms, ratio {own / plain:.1f}")


def primary_delay(cluster: Cluster) -> None:
    chosen = cluster.folder / "primary"
    chosen.write_text("0")
    cluster.apply("db", instances=2, ports=["main"], primary={"command": f"grep -q $HOLDFAST_INDEX {chosen}"})
    lookup = ["dig", "@127.0.0.1", "-p", cluster.dns_port, "+short", "SRV", "primary.db.holdfast"]

    def switch(index: int) -> float:
        chosen.write_text(str(index))
        return seconds_until(lambda: f"db-{index}." in run(*lookup))

    delays = [switch(number % 2) for number in range(21)][1:]
    cluster.delete("db")
    print(f"primary's name, checked every second: median {statistics.median(delays):.2f} s, longest {max(delays):.2f} s")


def hung_disk_delay(cluster: Cluster) -> None:
    cluster.apply("disk", volumes=[{"name": "data", "size": "16MiB", "disk": "path"}])
    delays = []
    for _ in range(3):
        seconds_until(lambda: cluster.inspect("disk")["ready"] == 1)
        run("fsfreeze", "-f", cluster.folder / "disk")
        try:
            delays.append(seconds_until(lambda: cluster.inspect("disk")["ready"] == 0))
        finally:
            run("fsfreeze", "-u", cluster.folder / "disk")
    print(f"a hung disk ends readiness: longest {max(delays):.1f} s")


def target_delay(cluster: Cluster) -> None:
    def is_reported(name: str) -> bool:
        report = subprocess.run([*cluster.command, "doctor", "-o", "json"], capture_output=True, text=True, check=False)
        return f"{name}-0 cannot use its backup target" in report.stdout

    run(*cluster.command, "secret", "set", "key", "--role=bench", "--from-file=-", text="benchmark")
    key = {"secret": "key"}
    with socket.create_server(("127.0.0.1", cluster.dns_port + 1)) as silent:
        s3 = {"to": f"s3:http://127.0.0.1:{silent.getsockname()[1]}/bucket", "access_key": key, "secret_key": key}
        for name, target in ("forbidden", {"to": "/not/allowed"}), ("silent", s3):
            start = time.monotonic()
            cluster.apply(name, volumes=[{"name": "data", "size": "16MiB"}], backup={"password": key, **target})
            seconds_until(lambda name=name: is_reported(name))
            print(f"a {name} backup target is reported after {time.monotonic() - start:.1f} s")
            cluster.delete(name)


def main() -> None:
    measures = {"cost": check_cost, "primary": primary_delay, "disk": hung_disk_delay, "target": target_delay}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("holdfast")
    parser.add_argument("--only", choices=measures)
    parser.add_argument("--isolation", default="auto")
    parser.add_argument("--port", type=int, default=15050)
    flags = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        cluster, disk, dev = Cluster(flags, folder), folder / "disk", ["--dir", folder / "dev"]
        disk.mkdir()
        run("mkfs.ext4", "-q", folder / "image", "64M")
        run("mount", "-o", "loop", folder / "image", disk)
        source = {"source": {"type": "PATH", "path": {"root": str(disk)}}}
        resources = json.dumps([{"name": "disk", "type": "SCALAR", "scalar": {"value": 48}, "disk": source}])
        agent = [f"isolation={flags.isolation}", f"dns-listen=127.0.0.1:{cluster.dns_port}", "dns-upstream=none"]
        options = [f"--port={flags.port}", f"--agent-resources={resources}", *(f"--agent-flag={it}" for it in agent)]
        try:
            run(flags.holdfast, "dev", "--detach", "--masters=1", "--agents=1", *dev, *options)
            for key, measure in measures.items():
                if flags.only in (None, key):
                    measure(cluster)
        finally:
            subprocess.run([flags.holdfast, "dev", "stop", *dev], check=False, capture_output=True)
            run("umount", "--lazy", disk)


if __name__ == "__main__":
    main()
