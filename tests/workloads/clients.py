"""Tests the Python and Rust clients on separate hosts, with TLS and ACLs.

- `guide` runs the programs of docs/api/clients.md.
- `resume` measures how soon writes and events go on after the leader loses power, and fails if one
  is lost or repeated.
- `callers` has twenty callers apply one file at once, while the leader loses power.

The last two have $FAILOVERS rounds, by default five.
"""

import json
import os
import random
import re
import signal
import socket
import statistics
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any, is_typeddict

import hosts
from holdfast import Client, ConfigError, Refused, schema
from hosts import DEADLINE, holdfast, output, query, require, until

GUIDE = (Path(__file__).parents[2] / "docs/api/clients.md").read_text()
FAILOVERS = int(os.environ.get("FAILOVERS", "5"))
SHARED_NAME = "api.example.com"
# The counterpart of client/examples/follow.rs.
FOLLOW = r"""
import json, os, sys, threading, holdfast
client = holdfast.Client()
def show(events):
    for event in events:
        os.write(1, f"event {event['cursor']}\n".encode())
threading.Thread(target=show, args=[client.watch()], daemon=True).start()
for line in sys.stdin:
    done = client.call("POST", "/api/v1/transaction", json.loads(line))
    os.write(1, f"written {done['transaction_id']}\n".encode())
"""


def guide() -> None:
    first, *others = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)
    require(len(first.splitlines()) <= 12, "the first program has more than 12 lines")
    Path("production").symlink_to("cluster")
    for change in "created", "unchanged":
        # The program watches for ever, so a volume of our own marks the end of its output.
        with subprocess.Popen([sys.executable, "-uc", first], stdout=subprocess.PIPE) as program:
            try:
                require(change.encode() in program.stdout.readline(), f"not {change}")
                Client().apply({"volumes": [{"id": change, "role": "marks", "size": 16}]})
                require(any(change.encode() in it for it in program.stdout), "no event")
            finally:
                program.kill()
        require(f"invoices: {change}" in output("./volume"), f"invoices is not {change}")
    printed = [output(sys.executable, "-c", it) for it in others]
    files = "cluster/clients/ca.pem", "cluster/clients/operator.json"
    printed.append(output("./tls", f"{SHARED_NAME}:5050", *files))
    require(all("orders" in it for it in printed), printed)
    check_types()
    check_refusals()


def check_types() -> None:
    client = Client()
    declared = client.call("GET", "/api/v1/openapi.json")["components"]["schemas"]
    for name, kind in vars(schema).items():
        if is_typeddict(kind) and not name.startswith("_"):
            apart = set(kind.__annotations__) ^ set(declared[name]["properties"])
            require(not apart, f"{name} differs from the OpenAPI document in {apart}")


def check_refusals() -> None:
    for client, expected in [
        (Client(principal="operator", secret="wrong"), "401 UNAUTHENTICATED"),
        (Client("other.test:5050", context="shared"), "not valid for 'other.test'"),
    ]:
        try:
            found = str(client.volumes())
        except (ConfigError, Refused) as error:
            found = str(error)
        require(expected in found, found)


@contextmanager
def without_power(host: str) -> Iterator[None]:
    """No peer sees a connection close. Unlike an agent's, the disk keeps its unsynced writes."""
    hosts.unplug(host)
    hosts.send(signal.SIGKILL, hosts.processes(host))
    yield
    hosts.crash([host])
    hosts.power_on(host)
    ready = f"https://{host}:5050/ready"
    until(lambda: output("curl", "-sSf", "-m2", "--cacert", "cluster/clients/ca.pem", ready))


class Follower:
    """A process that watches and writes, with the arrival time of each line that it has printed."""

    def __init__(self, command: list[str], context: str) -> None:
        self.lines: dict[str, list[tuple[str, float]]] = {"event": [], "written": []}
        environment, pipe = {**os.environ, "HOLDFAST_CONTEXT": context}, subprocess.PIPE
        self.process = subprocess.Popen(command, env=environment, stdin=pipe, stdout=pipe)
        self.sent = 0
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        for line in self.process.stdout:
            kind, value = line.decode().split()
            self.lines[kind].append((value, time.monotonic()))

    def send(self, body: Any) -> None:
        os.write(self.process.stdin.fileno(), json.dumps(body).encode() + b"\n")
        self.sent += 1

    def require_written(self) -> None:
        if self.process.poll() is not None:
            sys.exit(f"{self.process.args[0]} has exited")
        require(len(self.lines["written"]) == self.sent, "a write has no result")

    def arrival(self, cursor: str) -> float:
        times = dict(self.lines["event"])
        require(cursor in times, f"the event {cursor} has not arrived")
        return times[cursor]


def resume() -> None:
    client = Client(timeout=DEADLINE)
    owner = {"type": "DYNAMIC", "role": "resume", "principal": "operator"}
    disk = {"name": "disk", "type": "SCALAR", "scalar": {"value": 1}, "reservations": [owner]}
    reserve = {"type": "RESERVE", "reserve": {"resources": [disk]}}
    body = {"operations": [{"agent_id": client.agents()[0]["id"], **reserve}]}
    followers = {
        f"{language}, {title}": Follower(command, context)
        for language, command in (
            ("Python", [sys.executable, "-c", FOLLOW]),
            ("Rust", ["./follow"]),
        )
        for context, title in (("listed", "three addresses"), ("shared", "one shared name"))
    }

    def write_through_each() -> None:
        for it in followers.values():
            it.send(body)
        until(lambda: [it.require_written() for it in followers.values()])

    # Each has subscribed before its first write.
    write_through_each()
    events, written, failures, stop = [], [], [], threading.Event()

    def keep_writing() -> None:
        while not stop.wait(0.05):
            written.append(client.call("POST", "/api/v1/transaction", body)["transaction_id"])

    with ThreadPoolExecutor() as pool, client.watch() as watch:
        watcher, writer = pool.submit(events.extend, watch), pool.submit(keep_writing)
        try:
            for _ in range(FAILOVERS):
                # The random part makes each phase of the masters' heartbeats equally likely.
                time.sleep(random.uniform(2, 2.1))
                leader = until(hosts.leader)
                failures.append(time.monotonic())
                with without_power(leader):
                    write_through_each()
        finally:
            stop.set()
        writer.result()
        written += [name for it in followers.values() for name, _ in it.lines["written"][1:]]
        cursors = until(lambda: watcher.result() if watcher.done() else commits(events, written))

    reserved = client.reservations(role="resume")[0]["quantities"]["disk"] - len(followers)
    require(reserved == len(written), f"{len(written)} writes reserved {reserved} MiB")
    expected = [it["cursor"] for it in events]
    require(len(set(expected)) == len(expected), "an event was repeated")
    print("| Client | Next write: median (worst) | Its event: median (worst) |\n|---|---|---|")
    for title, follower in followers.items():
        until(lambda it=follower: it.arrival(expected[-1]))
        follower.process.kill()
        seen = [cursor for cursor, _ in follower.lines["event"]]
        require(seen[seen.index(expected[0]) :][: len(expected)] == expected, f"{title}: {seen}")
        names, writes = zip(*follower.lines["written"][1:], strict=True)
        arrivals = [follower.arrival(cursors[it]) for it in names]
        print(f"| {title} | {summary(failures, writes)} | {summary(failures, arrivals)} |")
    print(f"{FAILOVERS} failovers, {len(written)} writes and {len(events)} events, each once")


def commits(events: list[schema.Event], written: list[str]) -> dict[str, str]:
    """Requires the three events of each transaction, and returns the cursor of the first."""
    found: dict[str, list[schema.Event]] = {name: [] for name in written}
    for event in events:
        found.get(event.get("operation_id", "").split(".")[0], []).append(event)
    for name, own in found.items():
        states = [it.get("state") for it in own]
        require(states == ["OPERATION_PENDING", None, "OPERATION_FINISHED"], f"{name}: {own}")
    return {name: own[0]["cursor"] for name, own in found.items()}


def summary(begins: list[float], ends: list[float]) -> str:
    times = [1000 * (end - begin) for begin, end in zip(begins, ends, strict=True)]
    return f"{statistics.median(times):,.0f} ms ({max(times):,.0f})"


def callers() -> None:
    clients = [Client(context=it, timeout=DEADLINE) for it in ("listed", "shared") * 8]
    desired: dict[str, list[Any]] = {"volumes": [], "reservations": []}
    changes: Counter[tuple[str, str]] = Counter()

    def apply(client: Client | None) -> Any:
        if client:
            return client.apply("state.json", wait=True)
        return query(f"apply -f state.json --wait --timeout {DEADLINE}s")

    for number in range(FAILOVERS):
        # The file gains items, so that every failover can interrupt a creation.
        desired["volumes"] += [{"id": f"{it}{number}", "role": "many", "size": 16} for it in "uv"]
        desired["reservations"] += [
            {"name": f"r{number}", "role": "many", "resources": {"mem": 32}}
        ]
        Path("state.json").write_text(json.dumps(desired))
        leader = until(hosts.leader)
        with ThreadPoolExecutor(20) as pool, clients[0].watch(timeout=DEADLINE) as events:
            calls = [pool.submit(apply, it) for it in [*clients, *[None] * 4]]
            # Every other failure follows the commit, and the rest race with it.
            if number % 2 == 0:
                next(it for it in events if f"u{number}" in it.get("volumes", []))
            with without_power(leader):
                print(f"round {number}: {sum(not it.done() for it in calls)} calls interrupted")
                for result in (it.result() for it in calls):
                    items = result["volumes"] + result["reservations"]
                    changes.update((it["name"], it["change"]) for it in items)

    ids = sorted(it["id"] for it in desired["volumes"])
    names = ids + [it["name"] for it in desired["reservations"]]
    reported = {it: count for it, count in changes.items() if it[1] != "unchanged"}
    require(reported == {(it, "created"): 1 for it in names}, f"the callers were told {reported}")
    listed = sorted(it["id"] for it in clients[0].volumes(role="many"))
    stored = sorted(it.name for it in Path("cluster/data").glob("*/agent/volumes/roles/many/*"))
    require(listed == stored == ids, f"the masters list {listed}, and the agents have {stored}")
    held = sum(
        (Counter(it["quantities"]) for it in clients[0].reservations(role="many")), Counter()
    )
    require(held == {"disk": 16 * len(ids), "mem": 32 * FAILOVERS}, f"{held} is reserved")
    print(f"{FAILOVERS} failovers, {len(names)} objects, each created once")


def create() -> None:
    """Starts the cluster, which the clients then know only through contexts."""
    del hosts.AGENTS[2:]
    os.environ["XDG_CONFIG_HOME"] = os.environ["XDG_CACHE_HOME"] = str(Path("config").resolve())
    lines = [f"{host} {SHARED_NAME} other.test\n" for host in hosts.MASTERS]
    Path("names").write_text("127.0.0.1 localhost\n" + "".join(lines))
    hosts.shell("mount --bind names /etc/hosts")
    hosts.create(init_flags=f"--api-name {SHARED_NAME}")
    addresses = {it[4][0] for it in socket.getaddrinfo(SHARED_NAME, None)}
    require(addresses == set(hosts.MASTERS), "/etc/host.conf needs 'multi on'")
    listed, ca, login = (
        os.environ.pop(f"HOLDFAST_{it}") for it in ("MASTER", "TLS_CA", "CREDENTIAL")
    )
    for name, masters in ("listed", listed), ("shared", f"{SHARED_NAME}:5050"):
        holdfast(f"context set {name} --master {masters} --tls-ca {ca} --credential {login}")
    holdfast("context use listed")


def main(folder: str, _workload: str, *names: str) -> None:
    known = {it.__name__: it for it in (guide, resume, callers)}
    if unknown := set(names) - set(known):
        sys.exit(f"unknown step '{min(unknown)}'; choose from: {' '.join(known)}")
    os.chdir(folder)
    try:
        create()
        for name in names or known:
            begin = time.monotonic()
            known[name]()
            print(f"clients {name}: ok in {time.monotonic() - begin:.0f} s")
    except BaseException:
        subprocess.run("tail -n 15 ./*.log", shell=True, check=False)
        raise


if __name__ == "__main__":
    main(*sys.argv[1:])
