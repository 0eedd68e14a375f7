"""A minimal operator and scheduler client, shared by the scripts in this folder."""

import getpass
import http.client
import json
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

Json = dict[str, Any]
DEADLINE_SECONDS = 60
SCHEDULER = "/api/v1/scheduler"


def until(what: str, look: Callable[[], Any], seconds: int = DEADLINE_SECONDS) -> Any:
    """Polls `look` and returns its first true result."""
    deadline, pause = time.monotonic() + seconds, 0.01
    while not (found := look()):
        if time.monotonic() > deadline:
            sys.exit(f"not after {seconds} s: {what}")
        time.sleep(pause)
        pause = min(1.5 * pause, 0.25)
    return found


def ask(
    process: Json,
    path: str,
    body: Json | None = None,
    headers: Json | None = None,
    timeout: float = 5,
) -> Any:
    """Returns the JSON of a successful response, True if it is empty, and None on failure."""
    connection = http.client.HTTPConnection(process["http"], timeout=timeout)
    try:
        headers = {"Content-Type": "application/json", **(headers or {})}
        method = "GET" if body is None else "PUT" if path.endswith("acls") else "POST"
        connection.request(method, path, body and json.dumps(body), headers)
        answer = connection.getresponse()
        return json.loads(answer.read() or "true") if answer.status < 300 else None
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()


def at_leader(
    masters: list[Json],
    path: str,
    body: Json | None = None,
    headers: Json | None = None,
    timeout: float = 5,
) -> Any:
    """The first successful response of any master."""

    def answers() -> list[Any]:
        tried = (ask(master, path, body, headers, timeout) for master in masters)
        return next(([answer] for answer in tried if answer is not None), [])

    return until(f"an answer to {path}", answers)[0]


def has_ended(pid: int) -> bool:
    """Returns whether all threads have exited. The main thread may exit before files are closed."""
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return True
    return "(zombie)" in status and "Threads:\t1\n" in status


def acl_filler() -> Json:
    """Returns 400 kB of harmless ACLs. Setting them repeatedly forces a snapshot."""
    grant = {"principals": {"values": ["x" * 400_000]}, "roles": {"type": "ANY"}}
    keep = {"principals": {"type": "ANY"}, "acls": {"type": "ANY"}}
    return {"view_roles": [grant], "manage_acls": [keep]}


def scalar(name: str, amount: float, role: str | None = None) -> Json:
    """A scalar resource, dynamically reserved if there is a role."""
    reserved = {"reservations": [{"type": "DYNAMIC", "role": role}]} if role else {}
    return {"name": name, "type": "SCALAR", "scalar": {"value": amount}, **reserved}


def volume(role: str, name: str) -> Json:
    """A volume of 16 MB that tasks see as `data`."""
    disk = {"persistence": {"id": name}, "volume": {"container_path": "data", "mode": "RW"}}
    return {**scalar("disk", 16, role), "disk": disk}


class Framework:
    """A checkpointing framework that outlives its connection."""

    def __init__(self, masters: list[Json], role: str) -> None:
        self.masters, self.role = masters, role
        capabilities = ["MULTI_ROLE", "RESERVATION_REFINEMENT", "PARTITION_AWARE"]
        self.info: Json = {
            "user": "nobody" if os.geteuid() == 0 else getpass.getuser(),
            "name": f"framework of {role}",
            "roles": [role],
            "checkpoint": True,
            "failover_timeout": 7 * 24 * 3600,
            "capabilities": [{"type": name} for name in capabilities],
        }

    def subscribe(self) -> None:
        """Opens a stream to the leader, under the framework's id if it has one."""
        until("a subscription", lambda: any(map(self._subscribe_at, self.masters)))
        self.info["id"] = self._next("SUBSCRIBED")["framework_id"]

    def _subscribe_at(self, master: Json) -> bool:
        call = {"type": "SUBSCRIBE", "subscribe": {"framework_info": self.info}}
        if "id" in self.info:
            call["framework_id"] = self.info["id"]
        connection = http.client.HTTPConnection(master["http"], timeout=DEADLINE_SECONDS)
        headers = {"Content-Type": "application/json", "Accept": "application/json"}
        try:
            connection.request("POST", SCHEDULER, json.dumps(call), headers)
            self.leader, self.connection, self.stream = master, connection, connection.getresponse()
        except ConnectionError:
            return False
        return self.stream.status == 200

    def disconnect(self) -> None:
        self.stream.close()
        self.connection.close()

    def _next(self, kind: str) -> Json:
        """Returns the next event of this type, and declines any offers before it."""

        def read() -> Json | None:
            event = json.loads(self.stream.read(int(self.stream.readline())))
            if event["type"] == kind:
                return event[kind.lower()]
            if event["type"] == "OFFERS":
                self._accept(event["offers"]["offers"][0], [])
            return None

        return until(f"an event {kind}", read)

    def call(self, kind: str, body: Json | None = None) -> None:
        call = {"type": kind, "framework_id": self.info["id"]}
        if body:
            call[kind.lower()] = body
        headers = {"Mesos-Stream-Id": self.stream.headers["Mesos-Stream-Id"]}
        if not ask(self.leader, SCHEDULER, call, headers):
            self.on_refusal(call)

    def on_refusal(self, call: Json) -> None:
        sys.exit(f"the leader refused {call}")

    def _accept(self, offer: Json, operations: list[Json]) -> None:
        filters = {"refuse_seconds": 0.1}
        body = {"offer_ids": [offer["id"]], "operations": operations, "filters": filters}
        self.call("ACCEPT", body)

    def launch(self, task_id: str, volume_id: str, command: str, create: bool = False) -> None:
        """Launches a command on a volume, which it creates or else waits to be offered."""
        data = volume(self.role, volume_id)

        def suitable_offer() -> Json | None:
            offer = self._next("OFFERS")["offers"][0]
            disks = (resource.get("disk", {}) for resource in offer["resources"])
            if create or any(disk.get("persistence", {}).get("id") == volume_id for disk in disks):
                return offer
            self._accept(offer, [])
            return None

        offer = until(f"an offer for {task_id}", suitable_offer)
        operations = self.operations(offer, task_id, data, command)
        self._accept(offer, operations if create else operations[-1:])

    def operations(self, offer: Json, task_id: str, data: Json, command: str) -> list[Json]:
        """The RESERVE, CREATE and LAUNCH of a command on a new volume."""
        task = {
            "name": task_id,
            "task_id": {"value": task_id},
            "agent_id": offer["agent_id"],
            "resources": [scalar("cpus", 0.1), scalar("mem", 32), data],
            "command": {"value": command},
        }
        disk = scalar("disk", data["scalar"]["value"], self.role)
        return [
            {"type": "RESERVE", "reserve": {"resources": [disk]}},
            {"type": "CREATE", "create": {"volumes": [data]}},
            {"type": "LAUNCH", "launch": {"task_infos": [task]}},
        ]

    def acknowledge(self, status: Json) -> None:
        if "uuid" in status:
            self.call("ACKNOWLEDGE", {key: status[key] for key in ("agent_id", "task_id", "uuid")})

    def expect(self, task_id: str, state: str) -> None:
        """Acknowledges updates until the task has this state; fails if it ends otherwise."""
        while True:
            status = self._next("UPDATE")["status"]
            self.acknowledge(status)
            if status["task_id"]["value"] != task_id:
                continue
            if status["state"] == state:
                return
            if status["state"] not in ("TASK_STARTING", "TASK_RUNNING", "TASK_KILLING"):
                sys.exit(f"expected {state} of {task_id}, got {status}")
