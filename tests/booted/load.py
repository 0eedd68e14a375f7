#!/usr/bin/env python3
"""Writes numbered records to a cluster, and verifies that every acknowledged one is still there.

    load.py start DIR    deploys two services, and starts the writers in the background
    load.py check DIR    verifies the records, and prints the longest pauses since the last check
    load.py stop DIR     ends the writers

The records go to the masters, to PostgreSQL (`postgres-0`), and to a file in the declared volume
`ledger-0-data`, which `ledger-0` borrows. The script uses `holdfast` from PATH and its current
context. It keeps the acknowledged numbers in DIR.
"""

import base64
import contextlib
import http.client
import itertools
import json
import os
import select
import signal
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

POSTGRES = Path(__file__).resolve().parents[2] / "examples/postgres.yaml"
VOLUME = "volumes: [{id: ledger-0-data, role: ledger, size: 64MiB}]"
LEDGER = """
name: ledger
role: ledger
command: exec sleep infinity
resources: {cpus: 0.1, mem: 32MiB}
volumes: [{name: data, size: 64MiB}]
"""
APPEND = "while read -r n; do echo $n >>data/records && sync data/records && echo $n || exit; done"
PSQL = ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1"]
# Seconds for which a check waits until every writer has had one more acknowledgement.
PROGRESS_TIMEOUT = 180


def holdfast(*args: str, stdin: str = "") -> str:
    done = subprocess.run(
        ["holdfast", *args], input=stdin, capture_output=True, text=True, check=False
    )
    if done.returncode != 0:
        sys.exit(f"holdfast {' '.join(args)} failed: {done.stderr.strip()}")
    return done.stdout


class Masters:
    """Stores each record as the weight of a role, which depends on no agent."""

    interval = 0.1

    def __init__(self) -> None:
        self.connection: http.client.HTTPSConnection | None = None
        self.attempts = 0
        self.read_context()

    def read_context(self) -> None:
        context: dict[str, Any] = json.loads(holdfast("context", "show", "-o", "json"))
        credential = json.loads(Path(context["credential"]).read_text())
        login = base64.b64encode(f"{credential['principal']}:{credential['secret']}".encode())
        self.headers = {
            "Authorization": f"Basic {login.decode()}",
            "Content-Type": "application/json",
        }
        self.tls = ssl.create_default_context(cafile=context["tls-ca"])
        self.addresses: list[str] = context["master"].split(",")

    def write(self, number: int) -> bool:
        if self.connection is None:
            self.attempts += 1
            if self.attempts % 100 == 0:
                self.read_context()  # The masters may have been replaced.
            address = self.addresses[self.attempts % len(self.addresses)]
            self.connection = http.client.HTTPSConnection(address, timeout=2, context=self.tls)
        body = json.dumps([{"role": f"record-{number}", "weight": 2}])
        with contextlib.suppress(OSError, http.client.HTTPException):
            self.connection.request("PUT", "/weights", body, self.headers)
            response = self.connection.getresponse()
            response.read()
            if response.status == http.HTTPStatus.OK:
                return True
        self.connection.close()
        self.connection = None
        time.sleep(0.02)
        return False

    def read(self) -> list[str]:
        weights = json.loads(holdfast("weight", "list", "-o", "json"))
        return [it["role"].removeprefix("record-") for it in weights]


class Instance:
    """Sends each record to a command in an instance, which prints the number once it is durable."""

    interval = 0.5

    def __init__(self, name: str, writer: list[str], line: str, reader: list[str]) -> None:
        self.name, self.writer, self.line, self.reader = name, writer, line, reader
        self.session: subprocess.Popen[bytes] | None = None

    def write(self, number: int) -> bool:
        if self.session is None:
            command = ["holdfast", "task", "exec", "-i", self.name, "--", *self.writer]
            pipe = subprocess.PIPE
            self.session = subprocess.Popen(command, stdin=pipe, stdout=pipe, bufsize=0)
        assert self.session.stdin and self.session.stdout
        with contextlib.suppress(BrokenPipeError):
            self.session.stdin.write(f"{self.line.format(number)}\n".encode())
            is_readable = select.select([self.session.stdout], [], [], 20)[0]
            if is_readable and self.session.stdout.readline() == f"{number}\n".encode():
                return True
        with self.session:
            self.session.kill()
        self.session = None
        time.sleep(0.25)
        return False

    def read(self) -> list[str]:
        return holdfast("task", "exec", self.name, "--", *self.reader).split()


def stores() -> dict[str, Masters | Instance]:
    insert = "insert into records values ({}) returning number;"
    return {
        "masters": Masters(),
        "postgres": Instance("postgres-0", PSQL, insert, [*PSQL, "-c", "table records"]),
        "volume": Instance("ledger-0", ["sh", "-c", APPEND], "{}", ["cat", "data/records"]),
    }


def write_forever(store: Masters | Instance, log: Path) -> None:
    """Repeats each record until it is acknowledged, and logs its number, delay and time of day."""
    with log.open("a", buffering=1) as file:
        for number in itertools.count(len(log.read_text().splitlines()) + 1):
            begin = time.monotonic()
            while not store.write(number):
                pass
            file.write(f"{number} {time.monotonic() - begin:.3f} {time.strftime('%T')}\n")
            time.sleep(store.interval)


def acknowledged(log: Path) -> list[list[str]]:
    # The last piece is empty, or a line that is still being written.
    return [line.split() for line in log.read_text().split("\n")[:-1]]


def start(directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    password = ["postgres-password", "--role", "db", "--from-file", "-"]
    if not (directory / "masters").exists():
        holdfast("secret", "set", *password, stdin=os.urandom(16).hex())
        holdfast("apply", "-f", "-", "--wait", "--timeout", "2mins", stdin=VOLUME)
        for service in (LEDGER, POSTGRES.read_text()):
            holdfast("service", "apply", "-f", "-", "--wait", stdin=service)
        holdfast(
            "task", "exec", "postgres-0", "--", *PSQL, "-c", "create table records (number int)"
        )
    writers = stores()
    for name in writers:
        (directory / name).touch()
    if pid := os.fork():
        (directory / "pid").write_text(str(pid))
        return
    os.setsid()
    errors = os.open(directory / "errors", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    for descriptor in (1, 2):
        os.dup2(errors, descriptor)
    threads = [
        threading.Thread(target=write_forever, args=(store, directory / name))
        for name, store in writers.items()
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def check(directory: Path) -> None:
    deadline = time.monotonic() + PROGRESS_TIMEOUT
    for name, store in stores().items():
        log, position = directory / name, directory / f"{name}.checked"
        before = len(acknowledged(log))
        while len(records := acknowledged(log)) == before:
            if time.monotonic() > deadline:
                sys.exit(f"{name}: no write is acknowledged; see {directory / 'errors'}")
            time.sleep(0.2)
        stored = set(store.read())
        if lost := [number for number, *_ in records if number not in stored]:
            sys.exit(f"{name}: {len(lost)} acknowledged records are lost, from number {lost[0]}")
        checked = int(position.read_text()) if position.exists() else 0
        pause, end = max((float(delay), end) for _, delay, end in records[checked:])
        position.write_text(str(len(records)))
        print(f"{name}: {len(records)} records kept, longest pause {pause:.2f} s at {end}")


def stop(directory: Path) -> None:
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        pid = int((directory / "pid").read_text())
        (directory / "pid").unlink()
        os.killpg(pid, signal.SIGKILL)


if __name__ == "__main__":
    commands: dict[str, Callable[[Path], None]] = {"start": start, "check": check, "stop": stop}
    if len(sys.argv) != 3 or sys.argv[1] not in commands:
        sys.exit(__doc__)
    commands[sys.argv[1]](Path(sys.argv[2]))
