#!/usr/bin/env python3
"""Gives three masters and three etcd members the same partial faults, and prints a table.

Each measurement has a new cluster with default settings, on hosts in network namespaces. Writes of
about 3 KB go to the members in turn, and follow one redirect. None waits for an earlier one, so the
client's timeout hides nothing. The pause is the longest time without an acknowledgement, from the
start of the fault. Elections are counted in terms, so failed ones count too.

Needs root, and Debian's etcd-server, iproute2, nftables and strace. Exits with 1 if Holdfast
misses a limit. The rows without a limit are for comparison with --previous.
"""

import argparse
import base64
import itertools
import json
import math
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "workloads"))
sys.dont_write_bytecode = True
import hosts

MEMBERS: list[str] = hosts.MASTERS
AGENT: str = hosts.AGENTS[0]
# The longest pause that is measured.
PATIENCE_SECONDS = 30
# A write that is sent this long after the fault must succeed, so that a late reaction is seen.
WATCH_SECONDS = 6
IDLE_SECONDS = 30
HUNG = "300s"
# The row `starved`: its duration, its clients, and the elections that it allows.
STARVED_SECONDS = 300
STARVED_CLIENTS = 8
STARVED_ELECTIONS_MAX = 1


class Cluster(ABC):
    """Three members, each of which logs through a pipe."""

    port: int

    def __init__(self, program: str, folder: Path) -> None:
        self.program, self.folder = program, folder
        self.children: list[subprocess.Popen[bytes]] = []
        self.members: dict[str, subprocess.Popen[bytes]] = {}
        self.log_readers: dict[str, subprocess.Popen[bytes]] = {}
        self.is_closed = threading.Event()

    @abstractmethod
    def arguments(self, host: str) -> str: ...

    @abstractmethod
    def status(self, host: str) -> tuple[bool, int]:
        """Whether the member leads, and its term."""

    @abstractmethod
    def write(self, host: str) -> None: ...

    @abstractmethod
    def cause_log_line(self, host: str) -> None: ...

    def spawn(self, *words: str, **options: Any) -> subprocess.Popen[bytes]:
        options.update(cwd=self.folder, env={"PATH": os.environ["PATH"]})
        self.children.append(subprocess.Popen(words, **options))
        return self.children[-1]

    def boot(self, host: str, arguments: str) -> subprocess.Popen[bytes]:
        with open(self.folder / f"{host}.log", "wb") as log:
            reader = self.log_readers[host] = self.spawn("cat", stdin=subprocess.PIPE, stdout=log)
        words = ["nsenter", f"--net=/run/netns/{host}", self.program, *arguments.split()]
        return self.spawn(*words, stdout=reader.stdin, stderr=reader.stdin)

    def start(self) -> None:
        self.members = {host: self.boot(host, self.arguments(host)) for host in MEMBERS}
        hosts.until(self.leader)

    def close(self) -> None:
        self.is_closed.set()
        for child in reversed(self.children):
            with child:
                child.kill()

    def call(
        self, host: str, path: str, body: Any = None, timeout: float = 2, follows: bool = True
    ) -> Any:
        method, data = ("GET", None) if body is None else ("POST", json.dumps(body))
        try:
            with closing(HTTPConnection(host, self.port, timeout=timeout)) as connection:
                connection.request(method, path, data, {"content-type": "application/json"})
                response = connection.getresponse()
                text = response.read()
        except (OSError, HTTPException) as error:
            raise hosts.Failed(f"{host}{path}: {error}") from error
        leader = urlsplit(response.getheader("location", "")).hostname
        if response.status == 307 and leader and follows:
            return self.call(leader, path, body, timeout, follows=False)
        hosts.require(response.status in (200, 202), f"{host}{path}: {response.status} {text!r}")
        return json.loads(text or "null")

    def leader(self) -> str:
        leaders = [host for host in MEMBERS if self.status(host)[0]]
        hosts.require(len(leaders) == 1, f"the leaders are {leaders}")
        return leaders[0]

    def term(self) -> int:
        """The highest term of the members that answer."""
        terms = []
        for host in MEMBERS:
            with suppress(hosts.Failed):
                terms.append(self.status(host)[1])
        hosts.require(terms, "no member reports its term")
        return max(terms)


class Holdfast(Cluster):
    port = 5050

    def arguments(self, host: str) -> str:
        peers = ",".join(f"{number}={it}:6050" for number, it in enumerate(MEMBERS, 1))
        return f"""master --id {MEMBERS.index(host) + 1} --listen {host}:5050 --work-dir {host}
            --peer-listen {host}:6050 --peers {peers}"""

    def start(self) -> None:
        super().start()
        masters = ",".join(f"{host}:5050" for host in MEMBERS)
        flags = f"--listen {AGENT}:5051 --master {masters} --work-dir {AGENT}"
        self.boot(AGENT, f"agent {flags} --resources cpus:64;mem:4096;disk:4096")
        hosts.until(lambda: hosts.require(self.call(self.leader(), "/api/v1/agents"), "no agent"))
        self.agent = self.call(self.leader(), "/api/v1/agents")[0]["id"]
        # The same labels in each write keep the state small, as etcd's single key does.
        self.labels = [{"key": f"k{it}", "value": os.urandom(100).hex()} for it in range(15)]

    def status(self, host: str) -> tuple[bool, int]:
        server = self.call(host, "/api/v1/server")
        return server["role"] == "leader", server["term"]

    def reserve_call(self) -> dict[str, Any]:
        reservation = {"type": "DYNAMIC", "role": "db", "labels": {"labels": self.labels}}
        cpus = {"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.01}}
        resources = [{**cpus, "reservations": [reservation]}]
        arguments = {"agent_id": {"value": self.agent}, "resources": resources}
        return {"type": "RESERVE_RESOURCES", "reserve_resources": arguments}

    def write(self, host: str) -> None:
        self.call(host, "/api/v1", self.reserve_call(), PATIENCE_SECONDS)

    def keep_writing(self, host: str, pause: float, times: list[float]) -> None:
        """Starts a client that keeps its connection until a write fails, and then tries the next
        member. It appends the time of each acknowledgement."""
        body, headers = json.dumps(self.reserve_call()), {"content-type": "application/json"}

        def run() -> None:
            for member in itertools.cycle([host, *(it for it in MEMBERS if it != host)]):
                connection = HTTPConnection(member, self.port, timeout=PATIENCE_SECONDS)
                with closing(connection), suppress(OSError, HTTPException):
                    while not self.is_closed.wait(pause):
                        connection.request("POST", "/api/v1", body, headers)
                        response = connection.getresponse()
                        response.read()
                        if response.status != 202:
                            break
                        times.append(time.monotonic())
                if self.is_closed.is_set():
                    return

        threading.Thread(target=run, daemon=True).start()

    def cause_log_line(self, host: str) -> None:
        line = f"volume create orders --agent {self.agent} --role db --size 8 --path data --reserve"
        self.spawn(self.program, f"--master={host}:5050", *line.split(), stdout=subprocess.DEVNULL)


class Etcd(Cluster):
    port = 2379

    def arguments(self, host: str) -> str:
        peers = ",".join(f"{it}=http://{it}:2380" for it in MEMBERS)
        peer, client = f"http://{host}:2380", f"http://{host}:2379"
        return f"""--name {host} --data-dir {host} --initial-cluster {peers}
            --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}
            --listen-client-urls {client} --advertise-client-urls {client}"""

    def status(self, host: str) -> tuple[bool, int]:
        status = self.call(host, "/v3/maintenance/status", {})
        return status.get("leader") == status["header"]["member_id"], int(status["raftTerm"])

    def write(self, host: str) -> None:
        key, value = (base64.b64encode(it).decode() for it in (b"k", os.urandom(3000)))
        self.call(host, "/v3/kv/put", {"key": key, "value": value}, PATIENCE_SECONDS)

    def cause_log_line(self, host: str) -> None:
        # The call hangs if the line blocks.
        with suppress(hosts.Failed):
            self.call(host, "/v3/kv/compaction", {"revision": 2}, timeout=1)


def delay(cluster: Cluster, target: str, calls: str, duration: str) -> None:
    """Delays system calls, and returns when that has taken effect."""
    line = f"strace {target} -o /dev/null -e trace={calls} -e inject={calls}:delay_enter={duration}"
    errors = cluster.spawn(*line.split(), stderr=subprocess.PIPE).stderr
    first = errors.readline() if errors else b""
    hosts.require(b" attached" in first, f"{line}: {first!r}")


def delay_syncs(cluster: Cluster, members: list[str], duration: str) -> None:
    for host in members:
        delay(cluster, f"-f -p {cluster.members[host].pid}", "fsync,fdatasync", duration)


def delay_thread(cluster: Cluster, host: str, name: str, duration: str = HUNG) -> None:
    for thread in Path(f"/proc/{cluster.members[host].pid}/task").iterdir():
        if (thread / "comm").read_text().strip() == name:
            return delay(cluster, f"-p {thread.name}", "all", duration)
    raise hosts.Failed(f"{host} has no thread '{name}'")


def drop(host: str, packets: str) -> None:
    chain = "add table inet cut; add chain inet cut in { type filter hook input priority 0; }"
    rule = f"add rule inet cut in iifname eth0 {packets} drop"
    hosts.output("ip", "netns", "exec", host, "nft", f"{chain}; {rule}")


def block_log(cluster: Cluster, leader: str) -> None:
    reader = cluster.log_readers[leader].pid
    os.kill(reader, signal.SIGSTOP)
    os.waitpid(reader, os.WUNTRACED)
    # The pipe is opened again, so that the leader's end stays blocking.
    pipe = os.open(f"/proc/{reader}/fd/0", os.O_WRONLY | os.O_NONBLOCK)
    with suppress(BlockingIOError):
        while True:
            os.write(pipe, b"\n")
    os.close(pipe)
    cluster.cause_log_line(leader)


def lose_large_packets(_: Cluster, leader: str) -> None:
    hosts.shell(f"ip -n {leader} link set eth0 gso_max_segs 1")
    for host in set(MEMBERS) - {leader}:
        drop(host, f"ip saddr {leader} meta length gt 1420")


def close_busy_port(cluster: Cluster, leader: str) -> None:
    """Drops new connections to the public port, while an older one keeps writing."""
    assert isinstance(cluster, Holdfast)
    times: list[float] = []
    cluster.keep_writing(leader, 0.1, times)
    hosts.until(lambda: hosts.require(times, "the old connection has not written"))
    drop(leader, f"tcp dport {cluster.port} tcp flags syn")


def kill_with_slow_syncs(cluster: Cluster, leader: str, duration: str) -> None:
    delay_syncs(cluster, MEMBERS, duration)
    time.sleep(1)
    cluster.members[leader].kill()


@dataclass
class Fault:
    title: str
    inject: Callable[[Cluster, str], None]
    limit_seconds: float
    has_etcd: bool = True
    allows_elections: bool = True


FAULTS = {
    "blocked-log": Fault("The leader's log reader hangs", block_log, 0.5, allows_elections=False),
    "large-packets": Fault("The leader loses large packets", lose_large_packets, 3),
    "hung-disk": Fault("The leader's disk hangs", lambda it, at: delay_syncs(it, [at], HUNG), 3),
    "one-way": Fault(
        "The leader receives nothing from its peers",
        lambda _, at: drop(at, f"ip saddr {{ {', '.join(MEMBERS)} }}"),
        3,
    ),
    "syncs-400ms-killed": Fault(
        "All syncs take 0.4 s, and the leader dies",
        lambda it, at: kill_with_slow_syncs(it, at, "400ms"),
        10 * 0.4 + 3,
    ),
    "syncs-800ms": Fault(
        "All syncs take 0.8 s", lambda it, _: delay_syncs(it, MEMBERS, "800ms"), 10
    ),
    "hung-apply": Fault(
        "The leader's `apply` hangs",
        lambda it, at: delay_thread(it, at, "apply"),
        6,
        has_etcd=False,
    ),
    "hung-loop": Fault(
        "The leader's loop hangs", lambda it, at: delay_thread(it, at, "leader"), 3, has_etcd=False
    ),
    "closed-port": Fault(
        "New clients after the busy leader's port closes", close_busy_port, 3, has_etcd=False
    ),
    "syncs-2s-killed": Fault(
        "All syncs take 2 s, and the leader dies",
        lambda it, at: kill_with_slow_syncs(it, at, "2s"),
        10 * 2 + 3,
        has_etcd=False,
    ),
}
ROWS = [*FAULTS, "killed", "starved", "idle"]


def longest_pause(cluster: Cluster, watch: float, interval: float) -> float:
    """Starts a write at each interval, until one succeeds that was sent after `watch` seconds."""
    times, done = [time.monotonic()], threading.Event()

    def attempt(host: str) -> None:
        sent = time.monotonic()
        with suppress(hosts.Failed):
            cluster.write(host)
            times.append(time.monotonic())
            if sent >= times[0] + watch:
                done.set()

    for host in itertools.cycle(MEMBERS):
        threading.Thread(target=attempt, args=[host], daemon=True).start()
        if done.wait(interval):
            break
        if time.monotonic() - times[-1] > PATIENCE_SECONDS:
            return math.inf
    return max(later - earlier for earlier, later in itertools.pairwise(sorted(times)))


@dataclass
class System:
    """A column of the table."""

    title: str
    kind: type[Cluster]
    program: str
    logs: Path | None

    @contextmanager
    def running(self, row: str) -> Iterator[Cluster]:
        for host in [*MEMBERS, AGENT]:
            hosts.connect(host)
        with (
            tempfile.TemporaryDirectory(prefix="degraded-") as folder,
            closing(self.kind(self.program, Path(folder))) as cluster,
        ):
            try:
                cluster.start()
                # The failure of a new leader takes longer to detect.
                time.sleep(3)
                for _ in range(2):
                    cluster.write(hosts.until(cluster.leader))
                yield cluster
            finally:
                if self.logs:
                    self.logs.mkdir(parents=True, exist_ok=True)
                    for log in cluster.folder.glob("*.log"):
                        shutil.copy(log, self.logs / f"{row}-{self.title}-{log.name}")
        for host in [*MEMBERS, AGENT]:
            hosts.shell(f"ip link del v{host}; ip netns del {host}; ip neigh flush dev br0")

    def fault(self, row: str) -> tuple[float, int]:
        """Returns the pause and the number of elections."""
        with self.running(row) as cluster:
            term = cluster.term()
            FAULTS[row].inject(cluster, cluster.leader())
            return longest_pause(cluster, WATCH_SECONDS, 0.05), hosts.until(cluster.term) - term

    def killed(self) -> tuple[float, int]:
        with self.running("killed") as cluster:
            term = cluster.term()
            cluster.members[cluster.leader()].kill()
            return longest_pause(cluster, 0, 0.01), cluster.term() - term

    def starved(self) -> tuple[int, str]:
        """Delays each system call of all event loops. Returns the elections, and the cell."""
        with self.running("starved") as cluster:
            assert isinstance(cluster, Holdfast)
            term, leader = cluster.term(), cluster.leader()
            for host in MEMBERS:
                delay_thread(cluster, host, "leader", "100ms")
            times = [time.monotonic()]
            for _ in range(STARVED_CLIENTS):
                cluster.keep_writing(leader, 0.05, times)
            time.sleep(STARVED_SECONDS)
            ends = sorted([*times, time.monotonic()])
            terms = hosts.until(cluster.term) - term
        pause = max(later - earlier for earlier, later in itertools.pairwise(ends))
        return terms, f"{elections(terms)}, {len(ends) - 2:,} writes, longest pause {pause:.1f} s"

    def idle(self) -> str:
        with self.running("idle") as cluster:

            def counters() -> list[int]:
                texts = [Path(f"/proc/{it.pid}/io").read_text() for it in cluster.members.values()]
                written = sum(int(it.partition("write_bytes:")[2].split()[0]) for it in texts)
                server = cluster.call(cluster.leader(), "/api/v1/server")
                return [server["last_log"], written, server["term"]]

            # The writes of the set-up must have reached the disks.
            time.sleep(5)
            before = counters()
            time.sleep(IDLE_SECONDS)
            entries, written, terms = (b - a for a, b in zip(before, counters(), strict=True))
        return f"{entries} log entries, {written / 1024:,.0f} KiB written, {elections(terms)}"


def elections(count: int) -> str:
    return f"{count} election{'s' * (count != 1)}"


def fault_cell(pause: float, terms: int) -> str:
    text = f"no write in {PATIENCE_SECONDS} s" if pause == math.inf else f"{pause:.1f} s"
    return f"{text}, {elections(terms)}"


def killed_cell(results: tuple[tuple[float, int], ...]) -> str:
    times, terms = [pause * 1000 for pause, _ in results], sum(terms for _, terms in results)
    spread = f"{min(times):,.0f}–{max(times):,.0f}"
    return f"{statistics.median(times):,.0f} ms ({spread}), {elections(terms)} in all"


def print_table(systems: list[System], rows: list[str], rounds: int) -> list[str]:
    """Returns the rows in which the first system has missed the limit."""

    def print_row(title: str, limit: str, cells: list[str]) -> None:
        padding = ["–"] * (len(systems) - len(cells))
        print("|", " | ".join([title, limit, *cells, *padding]), "|", flush=True)

    print_row("Fault", "Limit", [it.title for it in systems])
    print("|---" * (len(systems) + 2) + "|")
    ours, missed = [it for it in systems if it.kind is Holdfast], []
    for row in rows:
        if row == "idle":
            print_row(f"None: idle for {IDLE_SECONDS} s", "–", [it.idle() for it in ours])
        elif row == "starved":
            counts, texts = zip(*(it.starved() for it in ours), strict=True)
            title = "Elections in five minutes among equally starved masters"
            print_row(title, elections(STARVED_ELECTIONS_MAX), list(texts))
            if counts[0] > STARVED_ELECTIONS_MAX:
                missed.append(row)
        elif row == "killed":
            # The systems take turns, so that other load affects them alike.
            turns = [[it.killed() for it in ours] for _ in range(rounds)]
            cells = [killed_cell(it) for it in zip(*turns, strict=True)]
            print_row(f"The leader dies: median of {rounds} (range)", "–", cells)
        else:
            fault = FAULTS[row]
            results = [it.fault(row) for it in (systems if fault.has_etcd else ours)]
            limit = f"{fault.limit_seconds:g} s" + ", no election" * (not fault.allows_elections)
            print_row(fault.title, limit, [fault_cell(*it) for it in results])
            pause, terms = results[0]
            if pause > fault.limit_seconds or (terms and not fault.allows_elections):
                missed.append(row)
    return missed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("holdfast", type=os.path.abspath)
    parser.add_argument("rows", nargs="*", default=ROWS, help=f"of {', '.join(ROWS)}")
    parser.add_argument("--previous", type=os.path.abspath, help="an earlier release's binary")
    parser.add_argument("--no-etcd", action="store_true", help="leave out etcd")
    parser.add_argument("--rounds", type=int, default=7, help="of the row `killed` (default: 7)")
    parser.add_argument("--logs", type=Path, help="a directory for the members' logs")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    flags = parser.parse_intermixed_args()
    systems = [System("Holdfast", Holdfast, flags.holdfast, flags.logs)]
    if flags.previous:
        systems.append(System("Previous", Holdfast, flags.previous, flags.logs))
    if not flags.no_etcd:
        systems.append(System("etcd", Etcd, "etcd", flags.logs))
    for row in set(flags.rows) - set(ROWS):
        parser.error(f"there is no row '{row}'; choose from: {', '.join(ROWS)}")
    for program in ["ip", "nft", "strace", *(it.program for it in systems)]:
        if not shutil.which(program):
            parser.error(f"{program} is missing")
    if flags.rounds < 1:
        parser.error("--rounds must be at least 1")
    if os.geteuid() != 0:
        parser.error("needs root")
    if not flags.isolated:
        # The namespaces take all processes, mounts and links with them.
        unshare = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
        os.execvp("unshare", [*unshare, sys.executable, __file__, "--isolated", *sys.argv[1:]])
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    hosts.DEADLINE = PATIENCE_SECONDS
    hosts.shell("""
        mkdir -p /run/netns; mount -t tmpfs none /run/netns
        ip link set lo up; ip link add br0 up address 02:00:00:00:00:01 type bridge
        ip addr add 192.0.2.254/24 dev br0""")
    if missed := print_table(systems, flags.rows, flags.rounds):
        sys.exit(f"Holdfast missed the limit in: {', '.join(missed)}")


if __name__ == "__main__":
    main()
