#!/usr/bin/env python3
"""Measures backups of PostgreSQL under pgbench on btrfs, XFS and ext4: the pause beside that of an
export, the times beside plain restic, and the agent's memory. Needs root, for loop devices. Prints
medians."""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

POSTGRES = max(Path("/usr/lib/postgresql").glob("*/bin"))
PASSWORD = "benchmark"


def run(line: str) -> str:
    environment = os.environ | {"RESTIC_PASSWORD": PASSWORD}
    done = subprocess.run(["sh", "-ec", line], check=False, capture_output=True, text=True,
                          env=environment)
    if done.returncode != 0:
        raise SystemExit(f"{line}: {done.stderr}")
    return done.stdout


def timed(line: str) -> float:
    os.sync()
    start = time.monotonic()
    run(line)
    return time.monotonic() - start


class Site:
    """A cluster with one agent, whose work directory is a new file system."""

    def __init__(self, flags: argparse.Namespace, folder: Path) -> None:
        self.flags, self.folder, self.disk = flags, folder, folder / "agent1"
        self.cli = f"{flags.program} --master=127.0.0.1:{flags.port} -o json"
        self.login = f"-h 127.0.0.1 -p {flags.port + 20} -U postgres"
        self.volume_mb = flags.scale * 20 + 300

    def start(self, stack: ExitStack, file_system: str) -> None:
        self.folder.chmod(0o755)
        image, disk_mb = self.folder / "image", self.volume_mb * 2 * (self.flags.rounds + 1)
        run(f"truncate -s {disk_mb * 2 + 2048}M {image}; mkfs.{file_system} -q {image}")
        run(f"mkdir {self.disk}; mount -o loop,discard {image} {self.disk}")
        stack.callback(run, f"umount -l {self.disk}")
        run(f"{self.flags.program} dev --detach --dir {self.folder} --masters=1 --agents=1 "
            f"--port={self.flags.port} --agent-flag=isolation=cgroups/cpu "
            f"--agent-resources='cpus:4;mem:4096;disk:{disk_mb}'")
        stack.callback(run, f"{self.flags.program} dev stop --dir {self.folder}")
        run(f"echo {PASSWORD} | {self.cli} secret set key --role db --from-file -")
        service = {
            "name": "db", "role": "db", "user": "postgres", "resources": {"cpus": 1, "mem": 1024},
            "command": f"""
                [ -d data/pg ] || {POSTGRES}/initdb -D data/pg -X $PWD/wal/pg
                ln -sfn $PWD/wal/pg data/pg/pg_wal
                exec {POSTGRES}/postgres -D data/pg -p {self.flags.port + 20} -k '' \
                    -c max_wal_size=128MB""",
            "volumes": [{"name": name, "size": self.volume_mb} for name in ("data", "wal")],
            "ready": {"command": f"{POSTGRES}/pg_isready {self.login}"},
            "backup": {"to": f"{self.folder}/backups", "password": {"secret": "key"},
                       "max_pause": "60s"},
        }
        (self.folder / "db.json").write_text(json.dumps(service))
        run(f"{self.cli} service apply -f {self.folder}/db.json --wait")

    @contextmanager
    def load(self) -> Iterator[None]:
        line = f"{POSTGRES}/pgbench {self.login} -n -c 4 -R {self.flags.rate} -T 86400 postgres"
        with subprocess.Popen(line.split(), stdout=subprocess.DEVNULL) as pgbench:
            try:
                yield
                if pgbench.poll() is not None:
                    raise SystemExit("pgbench has failed")
            finally:
                pgbench.terminate()

    def back_up(self) -> Any:
        """Returns the backup, with the seconds from the end of its pause until it is stored."""
        job = json.loads(run(f"{self.cli} backup create db-0"))
        while job["backup_id"] is None and job["ended_at"] is None:
            time.sleep(0.1)
            job = json.loads(run(f"{self.cli} backup jobs db"))[-1]
        end = time.time()
        while job["ended_at"] is None:
            time.sleep(0.5)
            job = json.loads(run(f"{self.cli} backup jobs db"))[-1]
        backups = json.loads(run(f"{self.cli} backup list db"))
        backup = next(it for it in backups if it["backup_id"] == job["backup_id"])
        return backup | {"upload": end - backup["captured_at"] - backup["pause_ms"] / 1000}

    def export(self, volume: str) -> int:
        """Returns the pause in milliseconds."""
        result = run(f"{self.cli} volume export db-0-{volume} --freeze -f /dev/null")
        return int(json.loads(result)["pause_ms"])

    def memory(self) -> float:
        """Returns the agent's peak resident memory in MiB."""
        pid = json.loads((self.folder / "cluster.json").read_text())["agents"][0]["pid"]
        return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024

    def compare(self) -> list[float]:
        """Times a full backup and a restore, each also by plain restic with the same key."""
        repository, files = self.folder / "backups/db/db-0", self.disk / "files"
        restic = f"restic -q -r {repository} --cache-dir {self.folder}/cache"
        clear = f"cd {repository}; rm -rf data/*/* index/* snapshots/* {self.folder}/cache"
        clear += f" {self.disk}/restic-cache"
        run(clear)
        backup = self.back_up()["upload"]
        restore = timed(f"{self.cli} service restore db-0 --yes --wait")
        plain_restore = timed(f"{restic} restore latest -t {files}; sync -f {files}")
        run(clear)
        plain_backup = timed(f"{restic} backup {files}")
        shutil.rmtree(files)
        return [backup, plain_backup, restore, plain_restore]


def measure(site: Site, file_system: str) -> None:
    rounds = range(site.flags.rounds)
    small, memory = site.back_up(), site.memory()
    run(f"{POSTGRES}/pgbench {site.login} -q -i -s {site.flags.scale} postgres")
    with site.load():
        results = [(site.back_up(), site.export("data"), site.export("wal")) for _ in rounds]
    backups, *exports = zip(*results, strict=True)
    pauses = [it["pause_ms"] for it in backups]
    print(f"{file_system}, {backups[0]['method']}: pause {statistics.median(pauses):.0f} ms, "
          f"worst {max(pauses)} ms", flush=True)
    for name, own in zip(("data", "wal"), exports, strict=True):
        print(f"  export of {name}: pause {statistics.median(own):.0f} ms, worst {max(own)} ms",
              flush=True)
    if file_system == site.flags.file_systems[-1]:
        run(f"{site.cli} service stop db --wait")
        columns = zip(*(site.compare() for _ in rounds), strict=True)
        times = [statistics.median(it) for it in columns]
        for name, own, plain in [("backup", times[0], times[1]), ("restore", times[2], times[3])]:
            print(f"  {name} {own:.2f} s, restic {plain:.2f} s, ratio {own / plain:.2f}")
    print(f"  agent's peak memory: {memory:.1f} MiB with {small['bytes'] >> 20} MiB, "
          f"{site.memory():.1f} MiB with {backups[-1]['bytes'] >> 20} MiB", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--scale", type=int, default=68, help="pgbench's scale, 15 MiB each")
    parser.add_argument("--rate", type=int, default=100, help="transactions a second")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--port", type=int, default=24050)
    parser.add_argument("--file-systems", nargs="+", default=["btrfs", "ext4", "xfs"],
                        help="the last is also used for the comparison with restic")
    flags = parser.parse_args()
    for file_system in flags.file_systems:
        with ExitStack() as stack:
            site = Site(flags, Path(stack.enter_context(tempfile.TemporaryDirectory())))
            site.start(stack, file_system)
            measure(site, file_system)


if __name__ == "__main__":
    main()
