"""Clones a clustered example under writes, and takes the original back to its backups."""

import time

import backups
import hosts
from hosts import Failed, holdfast, query, require, until
from steps import WAIT, Trial, instances


def start_clone(trial: Trial, keys: set[str]) -> None:
    """The clone needs other hosts, because its ports are fixed."""
    database, members = trial.database, [f"copy-{index}.copy.holdfast" for index in range(trial.count)]
    holdfast(f"service clone {trial.service} copy {WAIT}")
    require(all(it["stopped"] for it in instances("copy")), "the clone has started by itself")
    holdfast(f"service start copy {WAIT}")
    until(lambda: database.write(getattr(database, "primary", members[0]).replace(trial.service, "copy"), "-1"))

    def is_apart() -> None:
        for member in members:
            require(database.size(member) == trial.count, f"{member} counts other members")
            require(keys | {"-1"} <= set(database.read(member)), f"{member} lacks keys")

    until(is_apart)
    trial.check()
    require("-1" not in database.read(trial.member(0)), "the original has a write of the clone")
    require(trial.written[-1][0] not in database.read(members[0]), "the clone has a write of the original")
    holdfast(f"service delete copy --delete-volumes {WAIT}")


def go_back(trial: Trial, captured: float, line: str) -> None:
    later = trial.written[-1][0]
    holdfast(f"{line} --yes {WAIT}")
    trial.written[:] = [it for it in trial.written if it[1] < captured]
    trial.check()
    for index in range(trial.count):
        require(later not in trial.database.read(trial.member(index)), "a write after the backup is left")


def run(trial: Trial) -> None:
    name = trial.service
    backups.configure(trial)
    # A replica may lag, and etcd commits its writes to its database file in batches.
    captured = time.monotonic()
    trial.check()
    holdfast(f"backup create {name} {WAIT}")
    require(all(it["proven_at"] for it in query(f"backup list {name}")), "a backup is unproven")
    tasks = [it["task_id"] for it in instances(name)]
    start_clone(trial, {key for key, at in trial.written if at < captured})
    require(tasks == [it["task_id"] for it in instances(name)], "a member of the original has restarted")
    print(f"the original kept all {len(trial.written)} writes and its members")

    try:
        holdfast(f"service restore {name}-1 --yes")
    except Failed as error:
        require("service replace" in str(error), str(error))
    else:
        raise Failed("one member was restored")
    go_back(trial, captured, f"service restore {name}")

    if trial.database.dependency:
        # The service that it depends on must survive.
        taken = {it["host"] for service in (name, trial.database.dependency) for it in instances(service)}
        for index, host in zip(range(2), (it for it in hosts.AGENTS if it not in taken), strict=False):
            holdfast(f"service move {name}-{index} --to {host} {WAIT}")
    lost = [it["host"] for it in instances(name)[:2]]
    for host in lost:
        hosts.power_off(host)
    until(lambda: require(holdfast(f"service recover {name} --dry-run").count(" recover ") == 2, "not yet lost"))
    go_back(trial, captured, f"service recover {name}")
    for host in lost:
        hosts.power_on(host)
