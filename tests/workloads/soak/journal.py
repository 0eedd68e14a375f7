"""Judges safety from one file to which all instances append. Only the order of its lines counts."""

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

# The data that a command may give up: the rows since a backup, or all of them.
ROLLBACK, WIPE = "rollback", "wipe"


class Violation(Exception):
    """The cluster has broken a promise. Unlike after `Failed`, waiting cannot help."""


@dataclass
class Run:
    """One process of an instance."""

    id: str
    instance: str
    task: str
    host: str
    supervisor: int
    count: int
    newest: str
    settings: tuple
    is_signalled: bool = False
    # Only the stop of an available instance needs the disruption budget.
    was_available: bool = False
    is_exempt: bool = False
    # The siblings' runs that the masters knew to be down while this one was available.
    known_down: set = field(default_factory=set)

    @property
    def pid(self):
        return int(self.id.partition("-")[0])

    def exists(self):
        with suppress(OSError):
            return self.task.encode() in Path(f"/proc/{self.pid}/environ").read_bytes()
        return False


def service_of(instance):
    return instance.rpartition("-")[0]


def is_available(status):
    return status["state"] == "running" and status["healthy"]


class Journal:
    def __init__(self, path):
        path.touch()
        path.chmod(0o666)
        self.path, self.offset = path, 0
        self.runs, self.latest = {}, {}
        self.allowed_losses = Counter()
        # The instances that the operator stops outside the budget in this round.
        self.exempt = set()

    def read(self):
        with self.path.open() as file:
            file.seek(self.offset)
            for line in file:
                if not line.endswith("\n"):
                    break
                self.offset += len(line)
                event, *values = line.split()
                getattr(self, event)(*values)

    def serving(self):
        self.read()
        return {name: it for name, it in self.latest.items() if it.exists() and not it.is_signalled}

    def started(self, run_id, instance, task, host, supervisor, count, newest, *settings):
        before = self.latest.get(instance)
        run = Run(run_id, instance, task, host, int(supervisor), int(count), newest, settings)
        self.runs[run_id] = self.latest[instance] = run
        if not newest.startswith(f"{count}@"):
            raise Violation(f"{instance} has {count} rows, but the last is {newest}")
        author = self.runs.get(newest.partition("@")[2], run)
        if author.instance != instance:
            raise Violation(f"{instance} has the data of {author.instance}")
        # A process can be killed between a write and its report.
        if before is None or newest in (before.newest, f"{before.count + 1}@{before.id}"):
            return
        loss = instance, ROLLBACK if run.count else WIPE
        if self.allowed_losses[loss] <= 0:
            raise Violation(
                f"{instance} lost data: it wrote {before.newest} on {before.host}, "
                f"and resumed from {newest} on {host}"
            )
        self.allowed_losses[loss] -= 1

    def wrote(self, run_id, count):
        run = self.runs[run_id]
        run.count, run.newest = int(count), f"{count}@{run_id}"
        successor = self.latest[run.instance]
        if successor is not run:
            raise Violation(f"{run.instance} runs twice, on {run.host} and {successor.host}")

    def signalled(self, run_id):
        run = self.runs[run_id]
        run.is_signalled = True
        if not self.needs_budget(run):
            return
        for other in self.siblings(run.instance):
            is_down = other.id in run.known_down or other.is_signalled and self.needs_budget(other)
            if is_down and other.instance not in self.exempt:
                raise Violation(f"{run.instance} was stopped before {other.instance} was back")

    def needs_budget(self, run):
        return run.was_available and not run.is_exempt and run.instance not in self.exempt

    def siblings(self, instance):
        others = (run for name, run in self.latest.items() if name != instance)
        return [run for run in others if service_of(run.instance) == service_of(instance)]

    def observe(self, list_instances):
        """Records which instances the masters count as available."""
        serving = self.serving()
        listed = {it["name"]: it for it in list_instances()}
        available = {it["task_id"] for it in listed.values() if is_available(it)}
        for run in serving.values():
            if run.task in available:
                run.was_available = True
                down = (it for it in self.siblings(run.instance) if it.instance not in serving)
                run.known_down = {
                    it.id for it in down if it.instance in listed and it.task not in available
                }

    def end_round(self):
        """Withdraws what the operator has allowed for the instances that are serving again."""
        for name, run in self.serving().items():
            run.is_exempt = False
            self.exempt.discard(name)
            del self.allowed_losses[name, ROLLBACK], self.allowed_losses[name, WIPE]
