"""Takes a clustered example back to its backups, as a whole and after the loss of two hosts."""

import time

import backups
import hosts
from hosts import Failed, holdfast, query, require, until
from steps import WAIT, Trial, instances


def back_up(trial: Trial) -> float:
    """Returns a time before which the backups have all writes."""
    backups.configure(trial)
    # A replica may lag, and etcd commits its writes to its database file in batches.
    captured = time.monotonic()
    trial.check()
    for name in trial.services:
        holdfast(f"backup create {name} {WAIT}")
        require(all(it["proven_at"] for it in query(f"backup list {name}")), "a backup is unproven")
    return captured


def go_back(trial: Trial, captured: float, lost: list[str]) -> None:
    """Services that belong together must not run between their restores."""
    later = trial.written[-1][0]
    stopped = trial.services if len(trial.services) > 1 else ()
    for name in stopped:
        holdfast(f"service stop {name}")
    for name in trial.services:
        verb = "recover" if any(it["host"] in lost for it in instances(name)) else "restore"
        holdfast(f"service {verb} {name} --yes {WAIT}")
    for name in stopped:
        holdfast(f"service start {name}")
    trial.written[:] = [it for it in trial.written if it[1] < captured]
    trial.check()
    for index in range(trial.count):
        require(later not in trial.database.read(trial.member(index)), "a write after the backup is left")


def restore(trial: Trial, captured: float) -> None:
    name = trial.service
    try:
        holdfast(f"service restore {name}-1 --yes")
    except Failed as error:
        require("service replace" in str(error), str(error))
    else:
        raise Failed("one member was restored")
    go_back(trial, captured, [])

    if dependency := trial.database.files[:-1]:
        # The service that it depends on must survive.
        needed = {it["host"] for it in instances(dependency[0])}
        for instance in instances(name)[:2]:
            if instance["host"] in needed:
                taken = needed | {it["host"] for it in instances(name)}
                free = [it for it in hosts.AGENTS if it not in taken]
                holdfast(f"service move {instance['name']} --to {hosts.name(free[0])} {WAIT}")
    lost = [it["host"] for it in instances(name)[:2]]
    for host in lost:
        hosts.power_off(host)
    until(lambda: require(holdfast(f"service recover {name} --dry-run").count(" recover ") == 2, "not yet lost"))
    go_back(trial, captured, lost)
    for host in lost:
        hosts.power_on(host)


def run(trial: Trial) -> None:
    restore(trial, back_up(trial))
