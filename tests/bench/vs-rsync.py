#!/usr/bin/env python3
"""Measures `holdfast volume move` beside `rsync -a` on one machine, the agents' memory during a
move, and the downtime of `holdfast service move` at two sizes. Prints medians."""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

MIB = 1 << 20
# Writes the time 100 times a second, so that the largest gap is the downtime.
SERVICE = """
name: clock
role: bench
command: while :; do date +%s.%N >> data/times; sleep 0.01; done
resources: {cpus: 0.1, mem: 32MiB}
volumes: [{name: data, path: data, size: 4GiB}]
"""


class Cluster:
    """A local cluster of one master and two agents."""

    def __init__(self, program: str, folder: Path, port: int) -> None:
        self.program, self.folder, self.port = program, folder, port
        self.dev("--detach", "--masters=1", "--agents=2", f"--port={port}",
                 "--agent-resources=cpus:1;mem:1024;disk:16384")
        self.agents = json.loads((folder / "cluster.json").read_text())["agents"]

    def dev(self, *words: str) -> None:
        command = [self.program, "dev", *words, "--dir", str(self.folder)]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def call(self, line: str) -> Any:
        command = [self.program, f"--master=127.0.0.1:{self.port}", "-o", "json", *line.split()]
        return json.loads(subprocess.check_output(command))

    def copies(self, volume: str) -> list[Path]:
        paths = [Path(agent["work_dir"], "volumes/roles/bench", volume) for agent in self.agents]
        return [path for path in paths if path.exists()]

    def settle(self, volume: str) -> Path:
        """Waits until the source's copy is deleted, and returns the current one."""
        trashes = [Path(agent["work_dir"], ".trash") for agent in self.agents]
        while len(self.copies(volume)) > 1 or any(any(it.glob("*/*")) for it in trashes):
            time.sleep(0.05)
        os.sync()
        return self.copies(volume)[0]

    def peak_memory(self) -> list[float]:
        """Returns the peak resident memory of each agent, in MiB."""
        texts = [Path(f"/proc/{agent['pid']}/status").read_text() for agent in self.agents]
        return [int(text.split("VmHWM:")[1].split()[0]) / 1024 for text in texts]


def large_files(folder: Path, mebibytes: int) -> None:
    for number in range(mebibytes // 64):
        (folder / f"large-{number}").write_bytes(os.urandom(64 * MIB))


def small_files(folder: Path, count: int) -> None:
    for number in range(count):
        parent = folder / str(number // 1000)
        parent.mkdir(exist_ok=True)
        (parent / str(number)).write_bytes(os.urandom(1024))


def timed(*commands: Callable[[], object]) -> list[float]:
    """Runs the commands in turn, and returns the seconds until the end of each."""
    start, ends = time.monotonic(), []
    for command in commands:
        command()
        ends.append(time.monotonic() - start)
    return ends


def compare(cluster: Cluster, name: str, fill: Callable[[Path], None], rounds: int) -> None:
    cluster.call("volume create v --agent S0 --role bench --size 4096 --path data --reserve --wait")
    fill(cluster.settle("v"))
    copy, times = cluster.folder / "rsync", []
    for _ in range(rounds):
        rsync = ["rsync", "-a", f"{cluster.settle('v')}/", str(copy)]
        row = timed(partial(subprocess.run, rsync, check=True), os.sync)
        shutil.rmtree(copy)
        os.sync()
        times.append(row + timed(lambda: cluster.call("volume move v --wait --keep-source 0s")))
    cluster.settle("v")
    cluster.call("purge role bench --yes --wait --timeout 10mins")
    plain, synced, move = (statistics.median(column) for column in zip(*times, strict=True))
    print(f"{name}: move {move:.2f} s; rsync -a {plain:.2f} s ({move / plain:.2f} times); "
          f"with sync {synced:.2f} s ({move / synced:.2f} times); "
          f"peak memory of an agent {max(cluster.peak_memory()):.0f} MiB", flush=True)


def downtime(cluster: Cluster, mebibytes: int, rounds: int) -> None:
    large_files(cluster.settle("clock-0-data"), mebibytes)
    gaps = []
    for _ in range(rounds):
        (cluster.settle("clock-0-data") / "times").write_text("")
        ended_at = cluster.call("service move clock-0 --wait --keep-source 0s")["ended_at"]
        file = cluster.settle("clock-0-data") / "times"
        while (times := [float(it) for it in file.read_text().split()])[-1] < ended_at:
            time.sleep(0.05)
        gaps.append(max(after - before for before, after in pairwise(times)))
    print(f"downtime with {mebibytes} MiB: {statistics.median(gaps):.2f} s", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--holdfast", default="target/dist/holdfast")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--mebibytes", type=int, default=1024, help="size of the large files")
    parser.add_argument("--files", type=int, default=100_000, help="number of small files")
    parser.add_argument("--port", type=int, default=7650)
    parser.add_argument("--work-dir", help="where to put the cluster [default: a temporary folder]")
    flags = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=flags.work_dir) as folder:
        cluster = Cluster(flags.holdfast, Path(folder, "cluster"), flags.port)
        try:
            print(f"peak memory of an idle agent: {max(cluster.peak_memory()):.0f} MiB")
            for size in 64, flags.mebibytes:
                fill = partial(large_files, mebibytes=size)
                compare(cluster, f"{size} MiB in files of 64 MiB", fill, flags.rounds)
            name = f"{flags.files} files of 1 KiB"
            compare(cluster, name, lambda path: small_files(path, flags.files), flags.rounds)
            Path(folder, "clock.yaml").write_text(SERVICE)
            cluster.call(f"service apply -f {folder}/clock.yaml --wait")
            for size in 64, flags.mebibytes:
                downtime(cluster, size, flags.rounds)
        finally:
            cluster.dev("stop")


if __name__ == "__main__":
    main()
