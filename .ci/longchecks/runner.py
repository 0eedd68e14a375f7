"""Runs builds and checks in sandboxes, and records the results."""

import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import replace
from pathlib import Path
from threading import Lock

from . import sandbox
from .catalog import SETUP, TOOLS
from .check import Build, Check, Mode, Reads
from .inputs import Inputs
from .record import Entry, Record, Result


def say(text: str) -> None:
    # One write, so that the lines of several threads do not mix.
    print(f"{time.strftime('%H:%M:%S')}  {text}\n", end="", flush=True)


def succeeds(test: str) -> bool:
    # In its own session, so that Ctrl-C cannot make a need look unmet.
    done = subprocess.run(
        ["bash", "-c", test], check=False, capture_output=True, start_new_session=True
    )
    return done.returncode == 0


class Runner:
    def __init__(self, record: Record, binary: Path) -> None:
        """Raises `BlockingIOError` if another run has the record."""
        self.record, self.binary, self.lock = record, binary, record.lock()
        self.markers = record.folder / "sandboxes"
        self.markers.mkdir(exist_ok=True)
        # Every sandbox reads this pipe, and stops when it ends: by `stop`, or with this process.
        self.reader, self.writer = os.pipe()
        self.stopped = Lock()
        # The log of each build that has run, if it failed.
        self.builds: dict[Build, Path | None] = {}

    def stop(self) -> None:
        """May be called repeatedly, and from a signal handler."""
        if self.stopped.acquire(blocking=False):
            os.close(self.writer)

    def remove_leftovers(self) -> None:
        """Cleans up after sandboxes that were killed. None may be running."""
        for marker in self.markers.glob("*.json"):
            try:
                sandbox.remove(marker)
            except OSError as error:
                # The marker stays, so the next run tries again.
                say(f"cannot clean up after a check: {error}")

    def new_log(self, name: str) -> Path:
        prefix = f"{name.replace('/', '-')}.{time.strftime('%Y%m%d-%H%M%S')}."
        descriptor, path = tempfile.mkstemp(".log", prefix, self.record.folder / "logs")
        os.close(descriptor)
        return Path(path)

    def execute(self, name: str, script: str, log: Path, is_offline: bool = False) -> bool:
        command = ["bash", "-euo", "pipefail", "-c", script, name, str(self.binary)]
        if is_offline:
            command = ["unshare", "--net", "sh", "-ec", 'ip link set lo up; "$@"', "sh", *command]
        with log.open("ab") as output:
            done = subprocess.run(
                # The module is found by the working directory, which `env` then changes back.
                [sys.executable, "-Bm", sandbox.__name__, str(self.markers)]
                + ["env", "--chdir=..", *command],
                cwd=".ci",
                stdin=self.reader,
                stdout=output,
                stderr=output,
                # The next run may only start once this sandbox is removed.
                pass_fds=[self.lock],
                # Signals of the terminal go to the runner only.
                start_new_session=True,
                check=False,
            )
        return done.returncode == 0

    def build(self, *builds: Build) -> Path | None:
        """Makes each build that has not run yet. Returns the log of the first that has failed."""
        for build in (TOOLS, *builds):
            if build not in self.builds and not self.stopped.locked():
                log = self.new_log(f"build-{build.name}")
                say(f"build {build.name}: {log}")
                is_built = self.execute(build.name, f"{SETUP}\n{build.command}", log)
                self.builds[build] = None if is_built else log
            if failure := self.builds.get(build):
                return failure
        return None

    def entry(self, check: Check, result: Result, note: str = "", log: Path | None = None) -> Entry:
        inputs = Inputs.read(self.binary)
        key, path = inputs.of(check), str(log or "")
        return Entry(check.name, result, inputs.commit, key, str(self.binary), 0, path, note)

    def prepare(self, check: Check) -> bool:
        """Returns whether the check can run. If not, records why."""
        if reasons := [it.reason for it in check.needs if not succeeds(it.test)]:
            self.record.add(self.entry(check, Result.SKIPPED, "; ".join(reasons)))
            return False
        failure = self.build(*check.builds)
        if failure and not self.stopped.locked():
            self.record.add(self.entry(check, Result.FAILED, "its build failed", failure))
        return not failure

    def run_check(self, check: Check) -> None:
        if self.stopped.locked():
            return
        script = [SETUP]
        if Reads.BINARY in check.reads:
            script.append("holdfast=$1")
        if Reads.DOCS not in check.reads:
            # A check that read the manual all the same would keep its pass after a change to it.
            script.append("mount -t tmpfs -o ro tmpfs docs")
        log, began = self.new_log(check.name), time.monotonic()
        started = self.entry(check, Result.UNFINISHED, log=log)
        self.record.add(started)
        say(f"{check.name}: {log}")
        text = "\n".join([*script, check.command])
        is_ok = self.execute(check.name, text, log, check.mode == Mode.OFFLINE)
        minutes, note = (time.monotonic() - began) / 60, ""
        if self.stopped.locked():
            result = Result.INTERRUPTED
        elif not is_ok:
            result = Result.FAILED
        elif Inputs.read(self.binary).of(check) != started.inputs:
            result, note = Result.INTERRUPTED, "the code or the binary changed while it ran"
        else:
            result = Result.PASSED
        self.record.add(replace(started, result=result, minutes=minutes, note=note))
        say(f"{check.name}: {result} after {minutes:.1f} minutes")

    def run(self, checks: list[Check], jobs: int) -> None:
        # All builds come first, because real masters miss their timeouts beside a compiler.
        checks = [it for it in checks if not self.stopped.locked() and self.prepare(it)]
        with ThreadPoolExecutor(jobs) as pool:
            futures = [pool.submit(self.run_check, it) for it in checks if it.mode != Mode.ALONE]
            try:
                for future in as_completed(futures):
                    future.result()
            except BaseException:
                # Otherwise the pool would first run all remaining checks.
                self.stop()
                raise
        for check in checks:
            if check.mode == Mode.ALONE:
                self.run_check(check)
