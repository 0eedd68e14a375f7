"""The programs that use the cluster beside its operator: timers, a framework and a Python client."""

import itertools
import json
import math
import shutil
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

import hosts
import installed
from commands import ask, log, must, require_no_internal_error
from data import KEEPER
from holdfast import Client, Error, Refused, _client
from hosts import require, until
from journal import Violation
from keeper import Keeper
from machines import DATA_DIR, path

RESTIC_PASSWORD = "test-password"
SAVED_ROLES = ["files", "shop", KEEPER]
# Each timer's principal, with the flags that create it, its unit, and its file in /etc/holdfast.
TIMERS = {
    "healer": ("--heal", "holdfast-heal", "heal.toml"),
    "drill": ("--drill", "holdfast-drill", "drill.toml"),
    **{
        f"backup-{it}": (f"--role {it}", f"holdfast-volume-backup@{it}", f"backup-{it}.toml")
        for it in SAVED_ROLES
    },
}
# The harness switches the power, and then removes the request.
POWER_CYCLE = """#!/bin/sh -e
touch {requests}/$1
while [ -e {requests}/$1 ]; do sleep 0.1; done
"""
# A cache reads everything again once a minute, which would hide a missing event.
_client.RESYNC_SECONDS = math.inf


def seed_repository(folder):
    """Creates an empty restic repository, whose key costs no CPU time."""
    source = installed.ROOT / "tests/data/restic"
    (folder / "keys").mkdir(parents=True)
    shutil.copy(source / "config", folder)
    name = hosts.output("sha256sum", str(source / "key.json")).split()[0]
    shutil.copy(source / "key.json", folder / "keys" / name)


class Timers:
    """The package's units on a host of their own. A step or a check starts each run."""

    def __init__(self, site):
        self.site, self.host = site, site.add_host()
        self.running, self.errors = {}, {}
        # The masters at the start of the last drill.
        self.drilled = set()
        # The masters that the timers have learned of.
        self.known = list(site.masters)
        # The timers that need a new file, because the manual says so after a job.
        self.outdated = set()
        self.requests = Path("power-requests").resolve()
        hosts.shell(f"mkdir -m 777 {self.requests}")
        folder = path(self.host, "/etc/holdfast")
        (folder / "power.conf").touch()
        (folder / "power-cycle").write_text(POWER_CYCLE.format(requests=self.requests))
        (folder / "power-cycle").chmod(0o755)
        for role in SAVED_ROLES:
            seed_repository(Path(f"/mnt/backups/{role}-volumes"))
            hosts.shell(f"chown -R holdfast /mnt/backups/{role}-volumes")
            (folder / f"backup-{role}.key").write_text(RESTIC_PASSWORD)
            # Without a pause between runs, hourly retention would keep only the last one.
            lines = f'RESTIC_REPOSITORY=/mnt/backups/{role}-volumes\nKEEP="--keep-last 2"\n'
            (folder / f"backup-{role}.env").write_text(lines)
        for name, (flags, _, _) in TIMERS.items():
            self.issue(name, f"principal create {name} {flags}")

    def issue(self, name, command):
        file = Path(TIMERS[name][2])
        file.unlink(missing_ok=True)
        self.site.issued += 1
        must(f"{command} --file {file}")
        shutil.copy(file, path(self.host, "/etc/holdfast"))

    def repair(self):
        is_moving = any("readdress" in it.name for it in self.site.jobs)
        if not set(self.known) & set(self.site.masters) and not is_moving:
            self.outdated.update(TIMERS)
            self.known = list(self.site.masters)
        # A drill that has lost all masters would try each of its last calls for 90 seconds.
        if "drill" in self.running and self.drilled.isdisjoint(self.site.masters):
            self.running["drill"][1].kill()
        for name in sorted(self.outdated):
            self.issue(name, f"principal rotate {name} --yes")
            self.outdated.remove(name)

    def output(self, name):
        return Path(f"{self.host}-{TIMERS[name][1]}.log")

    def start(self, name, drill_flags="--rounds=1 --min-interval=1h"):
        if name in self.running:
            return
        unit = Path(f"{TIMERS[name][1]}.service")
        log(f"  {self.host}: systemctl start {unit}")
        template = unit.with_stem("".join(unit.stem.partition("@")[:2]))
        heal = "--after 2s --cycle /etc/holdfast/power-cycle --recover single=2h"
        overrides = f'Environment="HEAL_FLAGS={heal}"\nEnvironment="DRILL_FLAGS={drill_flags}"\n'
        template.write_text(installed.unit(template.name).read_text() + overrides)
        self.output(name).touch()
        if name == "drill":
            self.drilled = set(self.site.masters)
        self.running[name] = self.output(name).stat().st_size, installed.start(self.host, unit)

    def poll(self):
        """Serves the healer's requests, and notes the error of each run that has ended."""
        for request in self.requests.iterdir():
            self.site.cycle_power(request.name)
            request.unlink()
        for name, (offset, process) in list(self.running.items()):
            if process.poll() is not None:
                printed = self.output(name).read_bytes()[offset:].decode()
                require_no_internal_error(f"the timer {name}", printed)
                error = self.errors[name] = process.returncode and " ".join(printed.split())[-400:]
                log(f"  the timer {name} " + (f"failed: {error}" if error else "ended"))
                del self.running[name]

    def require_idle(self, names):
        self.site.tick()
        require(not self.running.keys() & names, f"the timers {list(self.running)} do not end")

    def runs(self, *names):
        """Returns the stages in which timers run to their end, after any earlier run."""
        wait = partial(self.require_idle, names)
        return [wait, lambda: [self.start(it) for it in names], wait]

    def announce(self, missed):
        """Returns the stages in which all timers learn of a change. `missed` gets those that fail."""

        def require_informed():
            """A run can succeed without having learned, so the manual says to check and repeat."""
            self.require_idle(TIMERS)
            missed.update(it for it in TIMERS if self.errors[it])
            problems = {it["principal"]: it.get("problem") or "" for it in ask("context timers")}
            behind = [it for it in TIMERS.keys() - missed if "not learned" in problems.get(it, "")]
            for name in behind:
                self.start(name)
            require(not behind, f"the timers {behind} have not learned of the change")

        return [*self.runs(*TIMERS), require_informed]

    def run(self, *names):
        for stage in self.runs(*names):
            until(stage)
        failed = {it: self.errors[it] for it in names if self.errors[it]}
        require(not failed, f"timers fail: {failed}")


class Framework(Keeper):
    """The example framework. As the manual says, it is restarted with new files and addresses."""

    def __init__(self, site, flags):
        self.site, self.own_flags = site, flags
        # Whether it needs a new secret, and whether it needs a restart.
        self.is_outdated = self.is_stale = False
        self.issue(f"principal create {KEEPER} --framework --role {KEEPER} --user nobody")
        super().__init__(KEEPER, site.data, self.access())

    def issue(self, command):
        self.site.issued += 1
        Path("keeper.json").write_text(must(f"{command} -o json"))

    def access(self):
        shutil.copy(ask("context show")["tls-ca"], "keeper-ca.pem")
        self.known = list(self.site.masters), Path("keeper-ca.pem").read_text()
        masters = ",".join(f"{it}:5050" for it in self.site.masters)
        files = ["--credential=keeper.json", "--tls-ca=keeper-ca.pem"]
        return [f"--master={masters}", *files, f"--disk={DATA_DIR}", *self.own_flags]

    def restart(self, argument=""):
        log("  the framework restarts")
        self.process.kill()
        self.process.wait()
        self.flags = self.access()
        self.start(argument or self.command)

    def repair(self):
        if self.is_outdated:
            self.issue(f"principal rotate {KEEPER} --yes")
        authorities = Path(ask("context show")["tls-ca"]).read_text()
        # Its supervisor restarts it after an error, such as a suspended principal.
        has_exited = self.process.poll() is not None
        self.is_stale |= self.known != (self.site.masters, authorities)
        if self.is_outdated or self.is_stale or has_exited:
            if has_exited and "removed" in self.log.read_text()[-200:]:
                Path(f"{KEEPER}.id").unlink(missing_ok=True)
            self.is_outdated = self.is_stale = False
            self.restart()


class PythonClient:
    """Writes numbered weights, and caches the volumes. It follows the operator's context."""

    ROLES = 300

    def __init__(self):
        self.client = Client(context="production", timeout=5)
        self.cache = self.client.cache_volumes()
        # The numbers of the last call, of the last acknowledged one, and of that of each role.
        self.started, self.last, self.acknowledged = 0, 0, {}
        self.given_up = set()
        self.error, self.internal_errors = None, []
        self.threads = [threading.Thread(target=it, daemon=True) for it in (self.write, self.watch)]
        for thread in self.threads:
            thread.start()

    def note(self, error):
        self.error = error
        if isinstance(error, Refused) and error.status == 500:
            self.internal_errors.append(error)
        time.sleep(0.2)

    def write(self):
        for number in itertools.count(1):
            role = f"calls-{number % self.ROLES}"
            weights = {"weight_infos": [{"role": role, "weight": number}]}
            call = {"type": "UPDATE_WEIGHTS", "update_weights": weights}
            self.started = number
            try:
                self.client.call("POST", "/api/v1", call)
                self.last = self.acknowledged[role] = number
                time.sleep(0.2)
            except Error as error:
                self.note(error)

    def watch(self):
        while True:
            try:
                with suppress(TimeoutError):
                    self.cache.changed(timeout=5)
            except Error as error:
                self.note(error)

    def renew_cache(self):
        """At the last release's level, the end of a move has no event, and only a full read shows it."""
        self.cache = self.client.cache_volumes()

    def go_back(self, number):
        """Gives up the calls after one, while no master runs."""
        self.given_up.update(range(number + 1, self.started + 1))

    def require_write_after(self, number):
        require(self.last > number, f"the Python client cannot write: {self.error!r}")

    def check(self):
        if self.internal_errors or not all(it.is_alive() for it in self.threads):
            raise Violation(f"internal error of the Python client: {self.internal_errors}")
        acknowledged = self.acknowledged.copy()
        stored = {it["role"]: it["weight"] for it in ask("weight list")}
        missing = {it for role, it in acknowledged.items() if stored.get(role, 0) < it}
        if lost := missing - self.given_up:
            raise Violation(f"acknowledged calls are lost: {sorted(lost)}")
        # The usage changes without events.
        keys = "agent_id", "role", "id", "size", "protected", "unavailable", "incoming", "superseded"

        def summarize(volumes):
            rows = ([*(it.get(key) or None for key in keys), is_trashed(it)] for it in volumes)
            return set(map(json.dumps, rows))

        cached, listed = summarize(self.cache.items), summarize(ask("volume list"))
        require(cached == listed, f"the cache has {cached - listed}, and not {listed - cached}")


def is_trashed(volume):
    return volume.get("restorable_for") is not None
