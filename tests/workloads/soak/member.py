"""A replicated database: `member.py serve|join|leave`.

Its members talk through one file, the ledger. A write, an election and a change of the voters need
a majority of them. A replica lags for as long as the majority can do without it. The data of a
member is its id and its number of writes.
"""

import fcntl
import json
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import TypedDict


class Voter(TypedDict):
    id: str
    position: int
    host: str
    pid: int
    task: str


def is_running(voter: Voter) -> bool:
    with suppress(OSError):
        return voter["task"].encode() in Path(f"/proc/{voter['pid']}/environ").read_bytes()
    return False


@dataclass
class Ledger:
    voters: dict[str, Voter] = field(default_factory=dict)
    # These count as voters, but have not started yet.
    founders: list[str] = field(default_factory=list)
    # These were admitted, and have yet to copy the data.
    learners: list[str] = field(default_factory=list)
    primary: str = ""
    committed: int = 0
    lagging: str = ""
    # The id of a voter whose process runs, but serves nothing.
    corrupt: str = ""
    violations: list[str] = field(default_factory=list)

    def voting(self, without_host: str = "") -> dict[str, int]:
        """Returns the position of each voter that works."""
        return {
            name: it["position"]
            for name, it in self.voters.items()
            if is_running(it) and it["id"] != self.corrupt and it["host"] != without_host
        }

    def majority(self) -> int:
        return (len(self.voters) + len(self.founders)) // 2 + 1

    def works(self, without_host: str = "") -> bool:
        voting = self.voting(without_host)
        return len(voting) >= self.majority() and max(voting.values()) >= self.committed

    def has_last_copy(self, host: str) -> bool:
        others = [it["position"] for it in self.voters.values() if it["host"] != host]
        return max(others, default=0) < self.committed

    @contextmanager
    def keeping_quorum(self, change: str) -> Iterator[None]:
        has_worked = self.works()
        yield
        if has_worked and not self.works():
            self.violations.append(f"{change} left only {self.voting()} of {list(self.voters)}")

    def next_position(self, name: str) -> int:
        """Elects and commits, and returns the position that a voter stores next."""
        voting = self.voting()
        if not self.works():
            self.primary = ""
            return voting[name]
        self.primary = max(voting, key=lambda it: (voting[it], it == self.primary))
        newest = voting[self.primary]
        if name == self.primary and list(voting.values()).count(newest) >= self.majority():
            self.committed = newest
            return newest + 1
        return voting[name] if name == self.lagging and len(voting) > self.majority() else newest


@contextmanager
def open_ledger(folder: Path) -> Iterator[Ledger]:
    with (folder / "member.py").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        file, draft = folder / "ledger", folder / f"draft-{os.getuid()}"
        ledger = Ledger(**json.loads(file.read_text())) if file.exists() else Ledger()
        yield ledger
        draft.write_text(json.dumps(asdict(ledger)))
        draft.replace(file)


def store(own: Voter) -> None:
    file = os.open("main/data", os.O_WRONLY | os.O_CREAT | os.O_SYNC, 0o644)
    os.write(file, f"{own['id']:>64} {own['position']:12}".encode())
    os.close(file)


def replicate(ledger: Ledger, name: str, own: Voter) -> None:
    founds = name in ledger.founders and os.environ["HOLDFAST_START"] == "bootstrap"
    known = ledger.voters.get(name)
    if founds or name in ledger.learners and ledger.works():
        (ledger.founders if founds else ledger.learners).remove(name)
        own["id"], own["position"] = own["task"], ledger.committed
    elif not known or known["id"] != own["id"]:
        return
    elif own["position"] < known["position"]:
        ledger.violations.append(f"{name} has acknowledged {known}, and resumes from {own}")
    ledger.voters[name] = own
    if own["id"] != ledger.corrupt:
        own["position"] = ledger.next_position(name)
        store(own)


def serve(folder: Path) -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    name, host = os.environ["HOLDFAST_INSTANCE"], os.environ["HOLDFAST_HOST"]
    own = Voter(id="", position=0, host=host, pid=os.getpid(), task=os.environ["MESOS_TASK_ID"])
    if Path("main/data").exists() and (stored := Path("main/data").read_text().split()):
        own["id"], own["position"] = stored[0], int(stored[1])
    while not signal.sigtimedwait([signal.SIGTERM], 0.3):
        with open_ledger(folder) as ledger:
            replicate(ledger, name, own)
            is_ready = ledger.voters.get(name) is own and name in ledger.voting()
            is_ready &= ledger.works() or os.environ["READY_WITHOUT_QUORUM"] == "yes"
        for check, passes in ("ready", is_ready), ("primary", is_ready and ledger.primary == name):
            if passes:
                Path(check).touch()
            else:
                Path(check).unlink(missing_ok=True)
    with open_ledger(folder) as ledger, ledger.keeping_quorum(f"the stop of {name}"):
        if ledger.voters.get(name) == own:
            ledger.voters[name]["pid"] = 0


def change_members(folder: Path, command: str) -> None:
    name = os.environ["HOLDFAST_MEMBER"]
    with open_ledger(folder) as ledger, ledger.keeping_quorum(f"the {command} of {name}"):
        if not ledger.works() or os.environ["HOLDFAST_INSTANCE"] not in ledger.voting():
            sys.exit("no quorum")
        ledger.learners = [it for it in ledger.learners if it != name]
        if command == "leave":
            ledger.voters.pop(name, None)
        elif name not in ledger.voters:
            ledger.learners.append(name)


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        serve(Path(__file__).parent)
    else:
        change_members(Path(__file__).parent, sys.argv[1])
