"""A cluster as users deploy it: from `holdfast init`, with a team, a quota and a framework."""

import base64
import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from clusters import Cluster
from connected import Clients
from load import TIMEOUT, BenchError, Load, output, wrk

Json = dict[str, Any]
ROLE = "ads"
CONFIRMED = "?wait=checkpointed&timeout=100s"
RESOURCES_PER_CALL = 1000
CALL_ERRORS = (OSError, http.client.HTTPException, BenchError)


def until(subject: str, look: Callable[[], Any], seconds: float = TIMEOUT) -> Any:
    """Polls `look`, which may fail meanwhile, and returns its first true result."""
    deadline, problem = time.monotonic() + seconds, ""
    while time.monotonic() < deadline:
        try:
            if found := look():
                return found
        except CALL_ERRORS as error:
            problem = f": {error}"
        time.sleep(0.2)
    raise BenchError(f"waited {seconds} s for {subject}{problem}")


@dataclass(frozen=True)
class Caller:
    """A principal that calls the masters, over TLS if it has a CA."""

    program: str
    masters: list[str]
    principal: str
    secret: str
    ca: Path | None = None

    def authorization(self) -> str:
        return "Basic " + base64.b64encode(f"{self.principal}:{self.secret}".encode()).decode()

    def connection(self, member: int) -> http.client.HTTPConnection:
        if not self.ca:
            return http.client.HTTPConnection(self.masters[member], timeout=TIMEOUT)
        trust = ssl.create_default_context(cafile=self.ca)
        return http.client.HTTPSConnection(self.masters[member], timeout=TIMEOUT, context=trust)

    def send(self, member: int, path: str, body: Json | None) -> http.client.HTTPConnection:
        connection = self.connection(member)
        headers = {"Content-Type": "application/json", "Authorization": self.authorization()}
        connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
        return connection

    def request(self, member: int, path: str, body: Json | None = None) -> Any:
        with closing(self.send(member, path, body)) as connection:
            response = connection.getresponse()
            text = response.read().decode()
        if response.status >= 300:
            raise BenchError(f"{self.masters[member]}{path}: {response.status} {text[:300]}")
        return json.loads(text or "null")

    def cli(self, *words: object) -> str:
        environment = {
            "PATH": os.environ["PATH"],
            "HOLDFAST_MASTER": ",".join(self.masters),
            "HOLDFAST_PRINCIPAL": self.principal,
            "HOLDFAST_SECRET": self.secret,
            **({"HOLDFAST_TLS_CA": str(self.ca)} if self.ca else {}),
        }
        return output(self.program, *words, environment=environment)

    def servers(self) -> list[Json]:
        return [self.request(member, "/api/v1/server") for member in range(len(self.masters))]

    def leader(self) -> int:
        def sole_leader() -> list[int]:
            found = [n for n, server in enumerate(self.servers()) if server["role"] == "leader"]
            return found if len(found) == 1 else []

        return until("a leader", sole_leader)[0]

    def agents(self, count: int) -> list[str]:
        """Waits until this many agents are connected, and returns their ids."""

        def connected() -> list[str]:
            listed = self.request(self.leader(), "/api/v1/agents")
            ids = [agent["id"] for agent in listed if agent["connected"]]
            return ids if len(ids) == count else []

        return until(f"{count} agents", connected)

    def create_team(self) -> "Caller":
        """Gives the role a quota that no call reaches, and returns a member of its team."""
        self.cli("quota", "set", ROLE, "--limit", "cpus:100000;mem:10000000")
        context = self.cli("principal", "create", "alice", "--role", ROLE)
        return replace(self, principal="alice", secret=re.findall('secret = "(.*)"', context)[0])

    def reserved(self, name: str, amount: float, label: int | None = None) -> Json:
        reservation: Json = {"type": "DYNAMIC", "role": ROLE, "principal": self.principal}
        if label is not None:
            reservation["labels"] = {"labels": [{"key": "number", "value": str(label)}]}
        scalar = {"type": "SCALAR", "name": name, "scalar": {"value": amount}}
        return {**scalar, "reservations": [reservation]}

    def confirm(self, member: int, name: str, agent: str, resources: list[Json]) -> None:
        for start in range(0, len(resources), RESOURCES_PER_CALL):
            body = call(name, agent, resources[start : start + RESOURCES_PER_CALL])
            self.request(member, f"/api/v1{CONFIRMED}", body)

    def prepare_load(self, agents: list[str]) -> None:
        """Reserves enough that the calls of `load` succeed in any order."""
        leader = self.leader()
        for agent in agents:
            self.confirm(leader, "reserve_resources", agent, [self.reserved("cpus", 16)])

    def load_bodies(self, agents: list[str]) -> list[str]:
        return [
            json.dumps(call(name, agent, [self.reserved("cpus", 0.001)]), separators=(",", ":"))
            for agent in agents
            for name in ("reserve_resources", "unreserve_resources")
        ]

    def load(self, member: int, agents: list[str], clients: int, seconds: int) -> Load:
        """Runs wrk, without TLS."""
        url, bodies = f"http://{self.masters[member]}/api/v1", self.load_bodies(agents)
        return wrk(url, bodies, clients, seconds, f"-HAuthorization: {self.authorization()}")

    def clients(self, member: int, agents: list[str], count: int, query: str = "") -> Clients:
        head = (
            f"POST /api/v1{query} HTTP/1.1\r\nHost: {self.masters[member]}\r\n"
            f"Authorization: {self.authorization()}\r\nContent-Type: application/json\r\n"
        )
        bodies = self.load_bodies(agents)
        requests = [f"{head}Content-Length: {len(it)}\r\n\r\n{it}".encode() for it in bodies]
        return Clients(lambda: self.connection(member), count, requests)


def call(name: str, agent: str, resources: list[Json]) -> Json:
    arguments = {"agent_id": {"value": agent}, name.partition("_")[2]: resources}
    return {"type": name.upper(), name: arguments}


class OfferHolder:
    """A framework of another role that never answers its offers. It ends with its connection."""

    def __init__(self, caller: Caller, leader: int) -> None:
        info = {
            "name": "holder",
            "user": "nobody",
            "principal": caller.principal,
            "roles": ["batch"],
            "capabilities": [{"type": "MULTI_ROLE"}],
        }
        subscribe = {"type": "SUBSCRIBE", "subscribe": {"framework_info": info}}
        self.connection = caller.send(leader, "/api/v1/scheduler", subscribe)
        self.socket, self.events = self.connection.sock, self.connection.getresponse()
        if self.events.status != 200:
            raise BenchError(f"SUBSCRIBE: {self.events.status} {self.events.read().decode()}")
        until("an offer", lambda: b'"OFFERS"' in self.events.read(int(self.events.readline())))
        self.reader = threading.Thread(target=self.discard_events)
        self.reader.start()

    def discard_events(self) -> None:
        with suppress(*CALL_ERRORS):
            while self.events.read1():
                pass

    def close(self) -> None:
        with suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)
        self.reader.join()
        self.connection.close()


class Deployed(Cluster):
    """Three masters and some agents, each on a loopback address of its own. Agents count from 3."""

    def __init__(
        self, folder: Path, port: int, program: str, name: str = "Holdfast", agents: int = 2
    ) -> None:
        super().__init__(folder, port)
        self.program, self.name = program, name
        self.hosts = [f"127.0.0.{number}" for number in range(1, 4 + agents)]

    def start(self) -> None:
        port, masters = self.ports[0], self.hosts[:3]
        # Fails if a port is taken, so that no call goes to another server.
        for host in masters:
            socket.create_server((host, port)).close()
        hosts = ["--masters", ",".join(masters), "--agents", ",".join(self.hosts[3:])]
        output(self.program, "init", "--in-place", *hosts, "--port", port, "--out", self.folder)
        for member in range(len(self.hosts)):
            self.spawn(member)
        login = json.loads((self.folder / "clients/operator.json").read_text())
        addresses, ca = [f"{host}:{port}" for host in masters], self.folder / "clients/ca.pem"
        self.operator = Caller(self.program, addresses, login["principal"], login["secret"], ca)
        self.agents = self.operator.agents(len(self.hosts) - 3)

    def argv(self, member: int) -> list[str]:
        kind = "master" if member < 3 else "agent"
        config = f"--config={self.folder}/hosts/{self.hosts[member]}/{kind}.toml"
        resources = ["--resources=cpus:64;mem:65536;disk:65536"] if kind == "agent" else []
        return [self.program, kind, config, *resources]

    def populate(self, reservations: int) -> None:
        """Creates the team, and spreads reservations of its role over the agents."""
        self.team = self.operator.create_team()
        for caller in self.operator, self.team:
            caller.prepare_load(self.agents)
        for agent in self.agents:
            share = [
                self.operator.reserved("mem", 1, n) for n in range(reservations // len(self.agents))
            ]
            self.operator.confirm(self.leader(), "reserve_resources", agent, share)

    def leader(self) -> int:
        return self.operator.leader()

    def load(self, member: int, clients: int, seconds: int) -> Load:
        with closing(self.operator.clients(member, self.agents, clients)) as connected:
            return connected.run(seconds)

    def settle(self) -> None:
        """Waits until the calls of clients that have left are executed everywhere."""

        def is_idle() -> bool:
            before = self.operator.servers()
            time.sleep(1)
            return len({server["applied"] for server in before + self.operator.servers()}) == 1

        until("idle masters", is_idle)

    def resident_mib(self, member: int) -> float:
        pages = int(Path(f"/proc/{self.pid(member)}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") / (1 << 20)

    def close(self) -> None:
        super().close()
        for work_dir in self.folder.glob("data/*/agent"):
            stop = [self.program, "stop-tasks", f"--work-dir={work_dir}"]
            subprocess.run(stop, check=False, capture_output=True)
