"""A framework that reserves, creates a volume and launches a task on it, again and again."""

import http.client
import json
import sys
import threading
from pathlib import Path

from api import Framework, Json, at_leader, scalar, volume

ROLE = "batch"
UNUSED_RESERVATIONS = 100
LOSSES_MAX = 2


class Launcher(Framework):
    """Runs one task at a time, through every change of the leader and restart of the agent."""

    def __init__(self, masters: list[Json], agent: Json) -> None:
        super().__init__(masters, ROLE)
        self.volumes = Path(agent["work_dir"]) / "volumes/roles" / ROLE
        self.launches = 0
        self.current: str | None = None
        self.finished: set[str] = set()
        self.losses = 0
        unused = [scalar("mem", 1, ROLE) for _ in range(UNUSED_RESERVATIONS)]
        for number, resource in enumerate(unused):
            resource["reservations"][0]["labels"] = {"labels": [{"key": f"unused-{number}"}]}
        agent_id = {"value": at_leader(masters, "/slaves")["slaves"][0]["id"]}
        body = {"agent_id": agent_id, "resources": unused}
        call = {"type": "RESERVE_RESOURCES", "reserve_resources": body}
        at_leader(masters, "/api/v1", call, {"Idempotency-Key": "unused"})

    def run(self, is_over: threading.Event) -> None:
        while self.current or not is_over.is_set():
            try:
                self.subscribe()
                if self.current:
                    self.call("RECONCILE", {"tasks": [{"task_id": {"value": self.current}}]})
                while self.current or not is_over.is_set():
                    event = json.loads(self.stream.read(int(self.stream.readline())))
                    for offer in event.get("offers", {}).get("offers", []):
                        self._accept(offer, [] if self.current else self.next_launch(offer))
                    if event["type"] == "UPDATE":
                        self.on_update(event["update"]["status"])
            except (OSError, ValueError, http.client.HTTPException):
                # The leader has changed.
                pass
            self.disconnect()

    def is_starved(self) -> bool:
        """Returns whether the latest launches have all lost their offers."""
        return self.losses >= LOSSES_MAX

    def on_refusal(self, call: Json) -> None:
        raise ConnectionError(call["type"])

    def next_launch(self, offer: Json) -> list[Json]:
        unreserved = [it for it in offer["resources"] if not it.get("reservations")]
        free = {it["name"]: it["scalar"]["value"] for it in unreserved if "scalar" in it}
        if free.get("cpus", 0) < 1 or min(free.get("mem", 0), free.get("disk", 0)) < 32:
            return []
        self.launches += 1
        self.current = f"job{self.launches}"
        data = {**volume(ROLE, self.current), "scalar": {"value": 1}}
        return self.operations(offer, self.current, data, "echo ran >> data/log")

    def on_update(self, status: Json) -> None:
        task, state = status["task_id"]["value"], status["state"]
        has_ended = state not in ("TASK_STAGING", "TASK_STARTING", "TASK_RUNNING")
        if state == "TASK_FINISHED":
            self.finished.add(task)
        # An ACCEPT may end with its leader, or lose its offer to an operator's call.
        elif has_ended and state != "TASK_UNKNOWN" and status["reason"] != "REASON_INVALID_OFFERS":
            sys.exit(f"a launch failed: {status}")
        if has_ended and task == self.current:
            self.losses = self.losses + 1 if status.get("reason") == "REASON_INVALID_OFFERS" else 0
            self.current = None
        self.acknowledge(status)

    def check(self) -> None:
        """Exactly the finished tasks have a volume and ran once, and no reservation is lost."""
        logs = {it.name: (it / "log").read_text() for it in self.volumes.iterdir()}
        if logs != dict.fromkeys(self.finished, "ran\n"):
            sys.exit(f"finished are {sorted(self.finished)}, but the volumes hold {logs}")
        held = at_leader(self.masters, "/slaves")["slaves"][0]["reserved_resources"][ROLE]
        if (held["mem"], held["disk"]) != (UNUSED_RESERVATIONS, len(logs)):
            sys.exit(f"after {len(logs)} tasks, the role has reserved {held}")
        print(f"{len(logs)} of {self.launches} launches ran once each; the others left nothing")
