"""Runs the example framework, `client/scheduler/examples/keeper.rs`, with the soak's writer."""

import shutil
import signal
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Any

import hosts
from hosts import query, require, until

if TYPE_CHECKING:
    from soak.journal import Journal, Run


class Keeper:
    """Its name is also its role. Reading its journal fails on a lost write or a second writer."""

    def __init__(self, name: str, journal: "Journal", flags: list[str]) -> None:
        self.name, self.journal, self.flags, self.size = name, journal, flags, 20
        self.log = Path(f"{name}.log")
        writer = Path(f"{name}.sh").resolve()
        shutil.copy(Path(__file__).parent / "soak/writer.sh", writer)
        self.command = (
            f"ln -s data main; export JOURNAL={journal.path} HOLDFAST_INSTANCE={name}; "
            f"exec bash {writer}"
        )
        self.start(self.command)

    def start(self, argument: str) -> None:
        flags = [f"--role={self.name}", "--user=nobody", f"--size={self.size}", *self.flags]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(["./keeper", *flags, self.name, argument], stderr=log)

    def require_alive(self) -> None:
        require(self.process.poll() is None, f"{self.name} exited: {self.log.read_text()[-500:]}")

    def restart(self, argument: str = "") -> None:
        self.require_alive()
        self.process.kill()
        self.process.wait()
        self.start(argument or self.command)

    def grow(self) -> None:
        self.size += 4
        self.restart()

    def latest(self) -> "Run":
        self.journal.read()
        return self.journal.latest[self.name]

    def kill_task(self) -> None:
        if run := self.journal.serving().get(self.name):
            hosts.send(signal.SIGKILL, [run.pid])

    def listed(self, kind: str) -> list[dict[str, Any]]:
        return [it for it in query(f"{kind} list") if it["role"] == self.name]

    def check(self) -> None:
        """The task must be running on the only volume, beside the only CPUs and memory."""
        self.require_alive()
        is_running = self.name in self.journal.serving()
        require(is_running, f"{self.name} does not run: {self.log.read_text()[-500:]}")
        run = self.latest()
        volumes = [it for it in self.listed("volume") if it.get("restorable_for") is None]
        found = [(it["hostname"], it["size"]) for it in volumes]
        require(found == [(run.host, self.size)], f"{self.name} has the volumes {found}")
        reserved = [(it["hostname"], it["quantities"]) for it in self.listed("reservation")]
        homes = [host for host, it in reserved if "mem" in it]
        require(homes == [run.host], f"{self.name} has reserved {reserved}")
        require(run.task.endswith(f"-{self.size}"), f"{run.task} is from before the growth")

    def release(self) -> None:
        self.restart("--release")
        until(lambda: require(self.process.poll() is not None, self.log.read_text()[-500:]))
        require(self.process.returncode == 0, self.log.read_text()[-500:])
        require(self.name not in self.journal.serving(), f"{self.name} still runs")
