"""The steps of `run`. After each, every member must have every key that was ever acknowledged."""

import importlib
import itertools
import os
import re
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import blocks
import hosts
from databases import DATABASES, PASSWORD
from hosts import Failed, holdfast, query, require, until

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"
WAIT = f"--wait --timeout {2 * hosts.DEADLINE}s"
# Long enough for a member to drop out of its group, which takes MySQL 15 seconds.
PARTITION_SECONDS = 30


def instances(service):
    found = until(lambda: query(f"service inspect {service}"))["instances"]
    return [it | {"host": hosts.address(it.get("host"))} for it in found]


def is_down(service, name):
    return any(it["name"] == name and not it["healthy"] for it in instances(service))


def move_each(service):
    for instance in instances(service):
        taken = {it["host"] for it in instances(service)}
        target = next(host for host in hosts.AGENTS if host not in taken)
        holdfast(f"service move {instance['name']} --to {hosts.name(target)} {WAIT}")


class Trial:
    def __init__(self, database):
        self.database = database
        self.services = getattr(database, "services", (database.service,))
        self.select(database.service)
        self.file = Path(database.files[-1] + ".yaml")
        # Each acknowledged key with its time.
        self.written = []
        self.last_error, self.failures = None, 0

    def select(self, service):
        self.service, self.count = service, {"postgres": 1, "namenode": 2}.get(service, 3)

    def edit(self, service, change):
        """Changes the document of one service in the file."""
        documents = self.file.read_text().split("\n---\n")
        changed = [change(it) if f"\nname: {service}\n" in f"\n{it}" else it for it in documents]
        require(changed != documents, f"{service} is unchanged")
        self.file.write_text("\n---\n".join(changed))

    def member(self, index):
        return f"{self.service}-{index}.{self.service}.holdfast"

    def write(self):
        index = 0
        for key in map(str, itertools.count()):
            try:
                self.database.write(getattr(self.database, "primary", self.member(index)), key)
                self.written.append((key, time.monotonic()))
            except Failed as error:
                index, self.last_error = (index + 1) % self.count, error
                self.failures += 1
            time.sleep(0.4)

    def check(self):
        wanted = len(self.written) + 2
        until(lambda: require(len(self.written) >= wanted, f"no writes: {self.last_error}"))
        keys = {key for key, _ in self.written[:]}

        def is_complete():
            for service in self.services:
                require(query(f"service inspect {service}")["state"] == "ready", f"{service} is not ready")
            for member in map(self.member, range(self.count)):
                size = self.database.size(member)
                require(size == self.count, f"{member} counts {size} members")
                missing = keys - set(self.database.read(member))
                require(not missing, f"{member} lacks {missing}")

        until(is_complete)

    def through_failover(self, *lines):
        """Runs commands together, and kills the leader at the first stop. One member may be down."""
        with ThreadPoolExecutor() as pool:
            commands = [pool.submit(holdfast, f"{line} {WAIT}") for line in lines]
            has_failed_over = False
            while not all(it.done() for it in commands):
                down = [it for it in instances(self.service) if it["state"] in ("starting", "stopping")]
                require(len(down) <= 1, f"down together: {down}")
                if down and not has_failed_over:
                    hosts.kill_leader()
                    has_failed_over = True
                time.sleep(0.5)
            for command in commands:
                command.result()

    def deploy(self):
        for name in self.database.files:
            text = (EXAMPLES / f"{name}.yaml").read_text()
            for secret in set(re.findall(r"\bsecret: ([a-z-]+)", text)):
                value = "admin secret" if secret == "cassandra-jmx" else PASSWORD
                holdfast(f"secret set {secret} --role db --from-file -", input=value)
            if name == self.database.files[-1]:
                # The clients connect to the usual ports, which two examples leave open.
                text = text.replace("{main: any}", "{main: 5432}")
                text = text.replace("{client: any, peer: any}", "{client: 2379, peer: 2380}")
            Path(name + ".yaml").write_text(text)
            holdfast(f"service apply -f {name}.yaml {WAIT}")
        threading.Thread(target=self.write, daemon=True).start()

    def update(self):
        before = {it["task_id"] for it in instances(self.service)}
        self.edit(self.service, lambda it: it.replace("\nenv:\n", f"\nenv:\n  UPDATE_{len(self.written)}: x\n"))
        self.through_failover(f"service apply -f {self.file}")
        require(before.isdisjoint(it["task_id"] for it in instances(self.service)), "an old task runs")

    def move(self):
        move_each(self.service)

    def replace(self):
        keys = [key for key, _ in self.written[:]]
        # The first member is the one that might start a second cluster.
        holdfast(f"service replace {self.service}-0 {WAIT}")
        if self.service == "datanode":
            blocks.require_copies(keys, {it["host"] for it in instances(self.service)})

    def loss(self):
        """A host stays dead, so its member is removed by the others."""
        lost = instances(self.service)[1]
        hosts.power_off(lost["host"])
        for service in self.services:
            for it in instances(service):
                if it["host"] == lost["host"]:
                    until(lambda it=it, service=service: require(is_down(service, it["name"]), "it is still healthy"))
                    holdfast(f"service replace {it['name']} --force {WAIT}")
        self.check()
        hosts.power_on(lost["host"])

    def partition(self) -> None:
        """Each member in turn, and so also the primary, is cut off and returns. No process ends."""
        for it in instances(self.service):
            hosts.unplug(it["host"])
            time.sleep(PARTITION_SECONDS)
            hosts.plug(it["host"])
            self.check()

    def scale(self):
        self.count = 5
        holdfast(f"service scale {self.service} 5 {WAIT}")
        self.check()
        # A member that restarts among five must count three afterwards.
        holdfast(f"service restart {self.service}-1 {WAIT}")
        self.count = 3
        holdfast(f"service scale {self.service} 3 {WAIT}")

    def resize(self, *counts: int) -> None:
        for count in counts:
            self.count = count
            holdfast(f"service scale {self.service} {count}")
            # A drain may have taken another member to the agent with the new one's kept volumes.
            for it in instances(self.service):
                if "`spread` allows no further instance" in (it.get("reason") or ""):
                    holdfast(f"service move {it['name']} {WAIT}")
            holdfast(f"service scale {self.service} {count} {WAIT}")
            self.check()

    def regrow(self) -> None:
        """The second time, the new member finds the volumes of one that has left."""
        self.resize(4, 3, 4, 3)

    def single(self) -> None:
        """The quorum of two members includes the one that has yet to start."""
        self.resize(1, 3)

    def delete(self):
        holdfast(f"service delete {self.service} {WAIT}")
        holdfast(f"service apply -f {self.file} {WAIT}")

    def drain(self):
        drained = {it["host"] for it in instances(self.service)[:2]}
        self.through_failover(*(f"agent drain {hosts.name(host)} --move-volumes --yes" for host in drained))
        require(drained.isdisjoint(it["host"] for it in instances(self.service)), "a member has stayed")
        for host in drained:
            holdfast(f"agent reactivate {hosts.name(host)}")

    def crash(self):
        hosts.crash(hosts.MASTERS + hosts.AGENTS)
        for host in hosts.MASTERS + hosts.AGENTS:
            hosts.boot(host)

    def masters(self):
        hosts.restore_masters()

    def dependency(self):
        move_each(self.database.dependency)

    def stop(self):
        holdfast(f"service stop {self.service} {WAIT}")
        holdfast(f"service start {self.service} {WAIT}")

    def longest_gap(self, start):
        times = [start] + [at for _, at in self.written if at > start]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def run(self, step):
        start, self.failures = time.monotonic(), 0
        service, _, step = step.rpartition(":")
        self.select(service or self.database.service)
        if hasattr(self, step):
            getattr(self, step)()
        else:
            importlib.import_module(step).run(self)
        self.check()
        gap = self.longest_gap(start)
        print(
            f"{self.service} {step}: ok in {time.monotonic() - start:.0f} s, "
            f"{len(self.written)} keys, {self.failures} failed writes, longest time without a write {gap:.1f} s"
        )


def show(line):
    subprocess.run(line, shell=True, check=False)


def main(folder, name, *steps):
    os.chdir(folder)
    trial = Trial(DATABASES[name]())
    usual = ["update", "move", "replace", "loss", "scale", "delete", "drain", "masters", "crash", "stop"]
    # CI runs etcd without naming a step, and has no time for a partition.
    usual += ["partition"] if steps or name != "etcd" else []
    usual += ["dependency"] if trial.database.dependency else []
    each = ["update", "move", "replace", "loss", "delete", "drain", "stop"]
    usual += [f"{service}:{step}" for service in trial.services[:-1] for step in each]
    if "--host-names" in steps:
        hosts.name_agents()
    groups = {"usual": usual, "twice": [it for it in usual for _ in range(2)]}
    steps = [it for it in steps if it not in ("--host-names", "--current-etcd")]
    steps = [it for step in steps or ["usual"] for it in groups.get(step, [step])]
    try:
        hosts.create()
        for step in ["deploy", *steps]:
            trial.run(step)
    except Failed:
        show(f"tail -n 8 ./*.log; ./holdfast service inspect {trial.service}")
        for index in range(trial.count):
            show(f"./holdfast task logs {trial.service}-{index} --stderr | tail -n 30")
        if name == "hdfs":
            blocks.explain([key for key, _ in trial.written[:]], {it["host"] for it in instances("datanode")})
        raise
    finally:
        show("./holdfast doctor")


if __name__ == "__main__":
    main(*sys.argv[1:])
