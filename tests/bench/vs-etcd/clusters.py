"""A Holdfast cluster and an etcd cluster on loopback, with the same methods and default timeouts."""

import ctypes
import http.client
import json
import os
import random
import re
import select
import signal
import socket
import subprocess
import time
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from load import TIMEOUT, BenchError, etcd_outage_ms, etcd_puts, output, wrk
from outage import holdfast_outage_ms


def request(port, path, body=None, tls=None):
    """Returns the headers and the body of a response that is not an error."""
    kind = partial(http.client.HTTPSConnection, context=tls) if tls else http.client.HTTPConnection
    with closing(kind("127.0.0.1", port, timeout=TIMEOUT)) as connection:
        method = "GET" if body is None else "POST"
        connection.request(method, path, body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        text = response.read().decode()
    if response.status >= 400:
        raise BenchError(f"port {port}, {path}: {response.status} {text}")
    return response.headers, text


def wait_for(port, path, tls=None):
    """Polls until the request succeeds."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return request(port, path, tls=tls)
        except (OSError, BenchError) as error:
            if time.monotonic() > deadline:
                raise BenchError(f"port {port} is not ready after {TIMEOUT} s: {error}") from error
        time.sleep(0.01)


def freeze(pid: int) -> None:
    """Returns once all threads have stopped, so that the process commits no later call."""
    os.kill(pid, signal.SIGSTOP)
    threads = list(Path(f"/proc/{pid}/task").glob("*/stat"))
    while any(it.read_text().rpartition(") ")[2][0] not in "TD" for it in threads if it.exists()):
        time.sleep(0.001)


class Cluster:
    """Three members, numbered from 0, on consecutive ports."""

    tls = None

    def __init__(self, folder, port):
        self.folder, self.ports, self.children = folder, [port, port + 1, port + 2], {}

    def spawn(self, member):
        with open(self.folder / f"member{member}.log", "ab") as log:
            self.children[member] = subprocess.Popen(self.argv(member), stdout=log, stderr=log)

    def pid(self, member):
        return self.children[member].pid

    @contextmanager
    def exiting(self, member):
        """Waits afterwards for the exit of a member, which need not be a child process."""
        # conda-forge's Python has no `os.pidfd_open`.
        with os.fdopen(ctypes.CDLL(None).pidfd_open(self.pid(member), 0)) as process:
            yield
            select.select([process], [], [])

    def kill(self, member):
        with self.exiting(member):
            os.kill(self.pid(member), signal.SIGKILL)

    def load(self, member, clients, seconds):
        return self.loader(member)(clients, seconds)

    def restart_ms(self, member):
        self.kill(member)
        begin = time.monotonic()
        self.spawn(member)
        wait_for(self.ports[member], self.ready_path)
        return (time.monotonic() - begin) * 1000

    def failover_ms(self, leader, method):
        """Kills or freezes the leader, and brings it back once another member has taken a write."""
        pid, survivors = self.pid(leader), self.ports[:leader] + self.ports[leader + 1 :]
        if method == "kill":
            with self.exiting(leader):
                outage = self.outage_ms(survivors, lambda: os.kill(pid, signal.SIGKILL))
            self.spawn(leader)
        else:
            # The timeout runs from the last heartbeat, so its phase must be random.
            time.sleep(random.uniform(0.2, 0.6))
            try:
                outage = self.outage_ms(survivors, lambda: freeze(pid))
            finally:
                os.kill(pid, signal.SIGCONT)
        self.wait_until_ready()
        return outage

    def wait_until_ready(self):
        for port in self.ports:
            wait_for(port, self.ready_path, self.tls)

    def cpu_seconds(self):
        """The user and system time of all members."""
        stats = [Path(f"/proc/{self.pid(member)}/stat").read_text() for member in range(3)]
        ticks = sum(int(n) for stat in stats for n in stat.rpartition(")")[2].split()[11:13])
        return ticks / os.sysconf("SC_CLK_TCK")

    def close(self):
        for child in self.children.values():
            child.kill()
            child.wait()


class Holdfast(Cluster):
    """Runs `program`. The benchmarks of `driver` measure it, so all releases get the same."""

    ready_path = "/ready"

    def __init__(self, folder, port, program, name, driver):
        super().__init__(folder, port)
        self.program, self.name, self.driver, self.agent = program, name, driver, None

    def start(self):
        self.run("dev", "--detach", "--port", self.ports[0])
        port = self.ports[self.leader()]
        self.agent = json.loads(request(port, "/slaves")[1])["slaves"][0]["id"]
        # With half of the CPUs reserved, concurrent calls succeed in any order.
        request(port, "/api/v1", self.call("reserve_resources", 2))

    def run(self, *words):
        return output(self.program, *words, "--dir", self.folder)

    def bench(self, *words):
        return json.loads(output(self.driver, "bench", *words, "--dir", self.folder, "-o", "json"))[
            0
        ]

    def entry(self, member):
        return json.loads((self.folder / "cluster.json").read_text())["masters"][member]

    def argv(self, member):
        return self.entry(member)["argv"]

    def pid(self, member):
        return super().pid(member) if member in self.children else self.entry(member)["pid"]

    def leader(self):
        self.wait_until_ready()
        headers, _ = wait_for(self.ports[0], "/redirect")
        return self.ports.index(urlsplit(headers["Location"]).port)

    def call(self, name, cpus):
        resource = {"type": "SCALAR", "name": "cpus", "scalar": {"value": cpus}}
        resource["reservations"] = [{"type": "DYNAMIC", "role": "ads"}]
        arguments = {"agent_id": {"value": self.agent}, "resources": [resource]}
        return json.dumps({"type": name.upper(), name: arguments}, separators=(",", ":"))

    def loader(self, member):
        bodies = [self.call(name, 0.001) for name in ("reserve_resources", "unreserve_resources")]
        return partial(wrk, f"http://127.0.0.1:{self.ports[member]}/api/v1", bodies)

    def outage_ms(self, ports, remove_leader):
        return holdfast_outage_ms(ports, self.call("reserve_resources", 0.001), remove_leader)

    def snapshot_index(self, member):
        metrics = request(self.ports[member], "/metrics")[1]
        return int(re.search(r"^master_raft_snapshot_index (\d+)", metrics, re.MULTILINE)[1])

    def close(self):
        super().close()
        if (self.folder / "cluster.json").exists():
            self.run("dev", "stop")


class Etcd(Cluster):
    ready_path = "/health"

    def __init__(self, folder, port, program, name):
        super().__init__(folder, port)
        self.program, self.name = program, name

    def start(self):
        # Fails if a port is taken, so that the load never goes to another server.
        for port in range(self.ports[0], self.ports[0] + 6):
            socket.create_server(("127.0.0.1", port)).close()
        self.folder.mkdir()
        for member in range(3):
            self.spawn(member)
        self.wait_until_ready()

    def argv(self, member):
        client = f"http://127.0.0.1:{self.ports[member]}"
        peers = [f"http://127.0.0.1:{port + 3}" for port in self.ports]
        return [
            self.program,
            f"--name=m{member}",
            f"--data-dir={self.folder}/m{member}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peers[member]}",
            f"--initial-advertise-peer-urls={peers[member]}",
            "--initial-cluster=" + ",".join(f"m{n}={peer}" for n, peer in enumerate(peers)),
            f"--quota-backend-bytes={8 << 30}",
            "--logger=zap",
            "--log-level=error",
        ]

    def leader(self):
        self.wait_until_ready()
        for member, port in enumerate(self.ports):
            # Unlike the status, the metrics need no user.
            if "\netcd_server_is_leader 1" in request(port, "/metrics", tls=self.tls)[1]:
                return member
        raise BenchError("etcd has no leader")

    def loader(self, member):
        return partial(etcd_puts, self.ports[member])

    def outage_ms(self, ports, remove_leader):
        return etcd_outage_ms(ports, remove_leader)
