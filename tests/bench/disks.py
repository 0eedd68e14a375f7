#!/usr/bin/env python3
"""Measures, as root, the time until `doctor` names a failed disk, and the time in which an agent with
1,000 volumes rebuilds its checkpoint or returns from a reinstallation, beside an ordinary restart."""

import argparse
import json
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from checks import run, seconds_until

VOLUMES = 1000
REINSTALL_SECONDS_MAX = 15


class Host:
    """An agent with a PATH disk on a loop device, and the command line for its master."""

    def __init__(self, holdfast: str, port: int, folder: Path) -> None:
        self.holdfast, self.port, self.master = holdfast, port, f"--master=127.0.0.1:{port}"
        self.work_dir, self.image, self.disk = folder / "agent", folder / "image", folder / "disk"

    def ask(self, *words: str) -> Any:
        command = [self.holdfast, self.master, *words, "-o", "json"]
        return json.loads(subprocess.run(command, capture_output=True, text=True, check=False).stdout)

    def is_connected(self) -> bool:
        return any(agent["active"] for agent in self.ask("agent", "list"))

    def space(self, size: int, **disk: Any) -> dict[str, Any]:
        source = {"type": "PATH", "path": {"root": str(self.disk)}}
        return {"name": "disk", "type": "SCALAR", "scalar": {"value": size}, "disk": {"source": source, **disk}}

    @contextmanager
    def agent(self, *flags: str) -> Iterator[float]:
        """Runs the agent, and yields the seconds until it has registered."""
        seconds_until(lambda: not self.is_connected())
        own = [f"--work-dir={self.work_dir}", f"--listen=127.0.0.1:{self.port + 15}"]
        own.append(f"--resources={json.dumps([self.space(VOLUMES)])}")
        with subprocess.Popen([self.holdfast, "agent", self.master, *own, *flags], stderr=subprocess.DEVNULL) as agent:
            try:
                yield seconds_until(self.is_connected)
            finally:
                agent.terminate()

    def create_volumes(self) -> None:
        reserved = {"reservations": [{"type": "DYNAMIC", "role": "bench"}]}
        mount = {"container_path": "data", "mode": "RW"}
        volumes = [self.space(1, persistence={"id": f"v{n}"}, volume=mount) | reserved for n in range(VOLUMES)]
        self.apply(type="RESERVE", reserve={"resources": [self.space(VOLUMES) | reserved]})
        for first in range(0, VOLUMES, 50):
            self.apply(type="CREATE", create={"volumes": volumes[first : first + 50]})

    def apply(self, **operation: Any) -> None:
        file = json.dumps({"operations": [{"agent_id": "S0", **operation}]})
        run(self.holdfast, self.master, "apply", "-f", "-", "--wait", text=file)

    def available_volumes(self) -> int:
        return sum(not volume["unavailable"] for volume in self.ask("volume", "list"))


def rebuild_time(host: Host, files: int) -> None:
    for volume in (host.disk / "volumes/roles/bench").iterdir():
        for number in range(files):
            (volume / str(number)).write_bytes(bytes(4096))
    run("sync", "-f", host.disk)
    with host.agent() as restart:
        pass
    (host.work_dir / "meta/agent.redb").write_bytes(bytes(4096))
    with host.agent("--rebuild-checkpoint") as rebuild:
        if host.available_volumes() != VOLUMES:
            raise SystemExit("the rebuild has lost volumes")
    print(f"{VOLUMES} volumes of {files} files: rebuild {rebuild:.2f} s, restart {restart:.2f} s")


def reinstall_time(host: Host) -> None:
    def files() -> set[tuple[Path, int, int]]:
        return {(path, (stat := path.stat()).st_ino, stat.st_ctime_ns) for path in host.disk.rglob("*")}

    before = files()
    shutil.rmtree(host.work_dir)
    with host.agent() as start:
        registered = time.monotonic()
        if host.available_volumes() != VOLUMES or len(host.ask("agent", "list")) != 1:
            raise SystemExit("the reinstalled host lacks its volumes")
        seconds = start + time.monotonic() - registered
    if files() != before:
        raise SystemExit("files on the data disk were copied or changed")
    print(f"a reinstalled host serves {VOLUMES} volumes after {seconds:.2f} s; {len(before)} inodes are unchanged")
    if seconds > REINSTALL_SECONDS_MAX:
        raise SystemExit(f"the limit is {REINSTALL_SECONDS_MAX} s")


def failure_time(host: Host) -> None:
    def is_reported() -> bool:
        return "agent_disk_failed" in json.dumps(host.ask("doctor"))

    def unmounts() -> bool:
        return subprocess.run(["umount", host.disk], capture_output=True, check=False).returncode == 0

    failures, repairs = [], []
    for _ in range(3):
        # On a bare mount point, the shutdown would hit the host's own file system.
        if not host.disk.is_mount():
            raise SystemExit(f"{host.disk} is not mounted")
        run("xfs_io", "-x", "-c", "shutdown", host.disk)
        failures.append(seconds_until(is_reported))
        seconds_until(unmounts)
        run("mount", "-o", "loop", host.image, host.disk)
        repairs.append(seconds_until(lambda: not is_reported() and host.available_volumes() == VOLUMES))
    print(f"longest of three: a failed disk is reported after {max(failures):.1f} s, and back after {max(repairs):.1f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("holdfast")
    parser.add_argument("--port", type=int, default=15050)
    flags = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        host, dev = Host(flags.holdfast, flags.port, Path(name)), f"--dir={name}/dev"
        host.disk.mkdir()
        run("mkfs.ext4", "-q", host.image, "2G")
        run("mount", "-o", "loop", host.image, host.disk)
        try:
            run(flags.holdfast, "dev", "--detach", "--masters=1", "--agents=0", f"--port={flags.port}", dev)
            with host.agent():
                host.create_volumes()
            for files in 0, 100:
                rebuild_time(host, files)
            reinstall_time(host)
            with host.agent():
                failure_time(host)
        finally:
            subprocess.run([flags.holdfast, "dev", "stop", dev], check=False, capture_output=True)
            run("umount", "--lazy", host.disk)


if __name__ == "__main__":
    main()
