"""Loses the masters in four ways, and brings them back with the commands on the runbook's pages.

PostgreSQL and a framework's task must keep their data and their processes, and the cache of the
Python client must end equal to the cluster's state. A loss may take only so many commands.
"""

import json
import math
import shlex
import shutil
import sys
import threading
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import hosts
import installed
from deployment import NEW_MASTERS, Deployment, expect, run_steps
from holdfast import Client
from hosts import holdfast, query, require, until
from installed import run
from manual import FIRST_AGENTS, FIRST_MASTERS, blocks, enter
from owners import PASSWORD, Ledger, Postgres

RUNBOOK = "recover/runbook.md"
RESTORING = "backups/restoring.md"
# The runbook's new host, in the test's network.
EXAMPLE_HOST = "192.0.2.7"


def summarize(volumes: Iterable[Any]) -> list[tuple[Any, ...]]:
    """Leaves out the usage, which changes without events."""
    keys = "agent_id", "role", "id", "size", "protected", "unavailable"
    return sorted(tuple(it[key] for key in keys) for it in volumes)


def backups_of(host: str) -> Path:
    return Path("/run/hosts", host, "mnt/master-backups")


class Watcher(threading.Thread):
    """Follows the volumes. It knows all future addresses, so that it never restarts."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        masters = [f"{it}:5050" for it in FIRST_MASTERS + NEW_MASTERS]
        self.client = Client(masters, context="production", timeout=math.inf)
        self.cache: list[Any] = []

    def run(self) -> None:
        for volumes in self.client.cache_volumes():
            self.cache = volumes

    def check(self) -> None:
        cached, listed = summarize(self.cache), summarize(query("volume list"))
        require(self.is_alive(), "the watcher has ended")
        require(cached == listed, f"the watcher has {cached}, and the cluster has {listed}")


class Runbook(Deployment):
    def __init__(self) -> None:
        super().__init__()
        self.volumes: set[str] = set()

    def add_volume(self) -> None:
        name = f"v{len(self.volumes)}"
        place = f"--agent {FIRST_AGENTS[0]} --role files --path data"
        holdfast(f"volume create {name} {place} --size 8 --reserve --wait")
        self.volumes.add(name)
        until(self.watcher.check)

    def processes(self) -> tuple[str, str]:
        return self.keeper.latest().id, self.postgres.sql("select pg_postmaster_start_time()")

    def check_work(self) -> None:
        self.postgres.check()
        self.keeper.check()
        require(self.processes() == self.started, f"one of {self.started} has restarted")
        found = {it["id"] for it in query("volume list") if it["restorable_for"] is None}
        require(self.volumes <= found, f"volumes are lost: {self.volumes - found}")
        # First, because the events of a new volume would repair the cache.
        until(self.watcher.check)
        self.add_volume()

    def start(self) -> None:
        self.deploy("--master-flag snapshot-interval=10secs")
        self.follow(blocks(f"{RESTORING}#What to keep")[0])
        shutil.rmtree("production")
        self.watcher = Watcher()
        self.watcher.start()
        self.postgres, self.keeper = Postgres(), Ledger(self.masters)
        self.started = self.processes()
        self.check_work()

    def await_backup(self) -> None:
        """The first new file may have an earlier state."""
        folder = backups_of(self.masters[0])
        old = set(folder.glob("*.snap"))
        until(lambda: require(len(set(folder.glob("*.snap")) - old) > 1, "no new backups"))

    def lose(self, masters: list[str]) -> None:
        units = [self.units[it, "holdfast-master"] for it in masters]
        for unit in units:
            unit.kill()
        for unit in units:
            unit.wait()
        self.postgres.write()
        self.typed.clear()

    def join_the_others(self) -> None:
        first, *others = self.masters
        until(lambda: holdfast("restore status"))
        script = blocks("operate/hosts.md#Replace a master")[0].replace(" --replaces 2", "")
        for host in others:
            self.follow(script.replace(FIRST_MASTERS[0], first), host)

    def resolve(self) -> None:
        """Takes the next step that the status advises. Fails until only the finish is left."""
        status = query("restore status")
        for step in status["steps"]:
            if step["kind"] == "change" and "reconcile" in step["argv"]:
                self.follow(shlex.join(["holdfast", *step["argv"]]))
                break
        require(not status["agents"], json.dumps(status))

    def finish(self, limit: int) -> None:
        until(self.require_voters)
        until(self.resolve)
        self.follow(blocks(f"{RUNBOOK}#Finish a restore")[0] + "holdfast doctor")
        print(f"{len(self.typed)} commands:", *self.typed, sep="\n  ")
        require(len(self.typed) <= limit, f"the limit is {limit} commands")
        self.check_work()

    def lose_two_masters(self) -> None:
        """One host returns with an empty disk, and the other with its old data."""
        # The survivor may be a follower that lags.
        self.await_backup()
        self.lose(self.masters[1:])
        installed.mount_disk(self.masters[1])
        self.follow(blocks(f"{RUNBOOK}#Most masters are lost")[0], self.masters[0])
        self.join_the_others()
        self.finish(limit=12)

    def lose_all_disks(self) -> None:
        """Restores a master that has joined by token."""
        self.masters.reverse()
        self.await_backup()
        self.lose(self.masters)
        for host in self.masters:
            installed.mount_disk(host)
        self.follow(blocks(f"{RUNBOOK}#All masters are lost")[0], self.masters[0])
        self.join_the_others()
        self.finish(limit=14)

    def lose_all_machines(self) -> None:
        """The keys are from the first day, and the last backup lacks a volume."""
        self.await_backup()
        for host in NEW_MASTERS:
            run(host, "install -d -o holdfast /mnt/master-backups")
        source, target = backups_of(self.masters[0]), backups_of(NEW_MASTERS[0])
        until(lambda: hosts.shell(f"cp -p {source}/*.snap {target}"))
        self.add_volume()
        for host in self.masters:
            hosts.unplug(host)
        self.lose(self.masters)
        self.masters = list(NEW_MASTERS)
        script = blocks(f"{RESTORING}#New machines")[0]
        self.follow(script.replace(EXAMPLE_HOST, self.masters[0]), self.masters[0])
        self.join_the_others()
        self.keeper.flags = Ledger.access(self.masters)
        self.keeper.restart()
        self.finish(limit=14)
        self.update_prometheus()
        up, addresses = 'up{job="holdfast-master"}', [f"{it}:5050" for it in self.masters]
        expect(f"{up} == 1 and timestamp({up}) > {time.time()}", "instance", addresses)

    def roll_all_back(self) -> None:
        copies = {it: installed.copy_disk(it) for it in self.masters}
        self.add_volume()
        self.lose(self.masters)
        for host, image in copies.items():
            installed.mount_disk(host, image)
            self.run_on(host, "systemctl start holdfast-master")
        until(lambda: require(query("restore status")["agents"], "no agent is held"))
        self.finish(limit=4)

    def restart_the_tasks(self) -> None:
        """Shows that the data is in the volumes, and that the masters can decrypt the secret."""
        holdfast("service restart postgres --wait")
        self.keeper.kill_task()
        until(lambda: require(not set(self.processes()) & set(self.started), "no new processes"))
        found = holdfast("task exec postgres-0 -- printenv PGPASSWORD").strip()
        require(found == PASSWORD, f"the secret is {found!r}")
        self.started = self.processes()
        self.check_work()


def main(folder: str, names: list[str]) -> None:
    enter(folder)
    it = Runbook()
    losses = it.lose_two_masters, it.lose_all_disks, it.lose_all_machines, it.roll_all_back
    known = {loss.__name__: loss for loss in losses}
    require(set(names) <= set(known), f"expected some of {', '.join(known)}, not {names}")
    run_steps("runbook", it.start, *(known[name] for name in names or known), it.restart_the_tasks)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[3:])
