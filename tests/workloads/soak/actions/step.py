"""What each step has: its random choices, its locks, and the stages that it leaves for later."""

import time
from random import Random

from cluster import Job
from commands import ask
from data import INSTANCES, VOLUMES, owner_of
from journal import service_of
from programs import is_trashed

KINDS = {}


def kind(function):
    KINDS[function.__name__] = function
    return function


class Skipped(Exception):
    """The step does not apply to the site as it is now, and has changed nothing."""


class Step:
    def __init__(self, run, line):
        self.run, self.cluster, self.data = run, run.cluster, run.cluster.data
        self.line, self.number, self.locks = line, line.number, set()
        self.rng, self.owner = Random(line.number), line.owner
        self.instance = self.owner if self.owner in INSTANCES else self.one_of(*INSTANCES)
        self.service = service_of(self.instance)
        self.volume = self.owner if self.owner in VOLUMES else self.one_of(*VOLUMES)
        self.manner = self.rng.choices(["once", "twice", "interrupted"], [4, 1, 1])[0]

    def one_of(self, *choices):
        return self.rng.choice(choices)

    def some_of(self, *flags):
        return " ".join(flag for flag in flags if self.rng.getrandbits(1))

    def require_this_release(self):
        if self.cluster.is_release:
            raise Skipped("the last release lacks this job")

    def attempt(self, command, losses=(), **options):
        """Runs the step's main command, which an operator may interrupt or repeat."""
        first = None
        if self.manner != "once":
            limit = {"timeout": self.one_of(0.02, 0.05, 0.3)} if self.manner == "interrupted" else {}
            first = self.cluster.attempt(command, losses, **options | limit)
        last = self.cluster.attempt(command, losses, **options)
        return first if first is not None and last.is_refused else last

    def lock(self, *names):
        """First finishes the jobs that the manual does not allow beside this one."""
        for job in [it for it in self.cluster.jobs if it.locks & set(names)]:
            self.run.finish(job)
        self.locks.update(names)

    def later(self, *stages):
        due = self.run.count + self.line.duration
        self.cluster.jobs.append(Job(str(self.line), self.locks, list(stages), due))

    def master(self):
        self.lock("masters")
        return self.cluster.leader() if self.rng.getrandbits(1) else self.one_of(*self.cluster.masters)

    def home(self, owner=None):
        """Returns the host with an owner's volume, or any agent if it has none."""
        volumes = (it for it in ask("volume list") if not is_trashed(it) and not it.get("superseded"))
        found = (it["hostname"] for it in volumes if owner_of(it["id"]) == (owner or self.owner))
        any_agent = self.one_of(*self.cluster.agents)
        return next((it for it in found if it in self.cluster.agents), any_agent)

    def other_agent(self, host):
        return self.one_of(*(it for it in self.cluster.agents if it != host))

    def agent(self):
        """Locks a host, which is mostly the owner's, and may be the target of its move."""
        host = self.home()
        host = self.other_agent(host) if self.rng.random() < 0.25 else host
        return self.lock_agent(host)

    def lock_agent(self, host):
        self.lock(host)
        if host not in self.cluster.agents:
            raise Skipped(f"{host} has left")
        # The masters count these as unavailable, although they may be running.
        for run in self.data.serving().values():
            run.is_exempt |= run.host == host
        return host

    def linger(self, seconds):
        """Lets time pass, but only until a writer starts or stops. No verdict depends on it."""
        end, before = time.monotonic() + seconds, self.data.serving().keys()
        while time.monotonic() < end and self.data.serving().keys() == before:
            self.cluster.tick()
            time.sleep(0.05)
