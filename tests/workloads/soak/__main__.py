"""A soak test: rounds of random actions and faults, which overlap because none is waited for.

After each round the faults are repaired, and an operator follows the cluster's advice until all is
well. The seed chooses the steps, but their timing varies between runs. Odd seeds have one master,
and even seeds three. Every third seed has scheduled backups. After the rounds, a replicated database
has some incidents. The example framework runs beside the services, with operation ids for half of
the seeds. Half have their volumes on PATH disks, and only those reinstall hosts and mount late.

- `actions.py`: the steps
- `writer.sh`, `journal.py`: the instances, and the safety checks of what they report
- `advice.py`, `checks.py`: the operator, and the state that must be reached
- `member.py`, `database.py`: the replicated database, and its incidents
- `cluster.py`: the services, and the commands that change them
"""

import argparse
import os
import shutil
import subprocess
from contextlib import suppress
from random import Random

import advice
import checks
import hosts
from actions import WEIGHTS, Step
from cluster import SIZES, Cluster, agent_states, instances, log, members, open_jobs
from database import NAME, Database
from hosts import Failed, holdfast, query, require, until
from journal import Violation
from test_journal import test_database_verdicts, test_verdicts

STEPS_PER_ROUND = 12
INSTANCES = [name for service, size in SIZES.items() for name in members(service)[:size]]


def play_round(cluster, seed, numbers, weights, skipped):
    # Most steps of a round concern one instance, or they would rarely conflict.
    focus = Random(f"focus {seed} {numbers[0]}").choice(INSTANCES)
    unfinished = {}
    for number in numbers:
        # With a generator for each step, skipping one does not change the others.
        rng = Random(f"step {seed} {number}")
        (action,) = rng.choices(list(weights), weights.values())
        step = Step(cluster, number, rng, focus if rng.random() < 0.6 else rng.choice(INSTANCES))
        # A second snapshot would be from a history that the first restore discards.
        is_nested = action is Step.restore_masters and any(
            it.__name__ == action.__name__ for it in unfinished
        )
        if number not in skipped and not is_nested:
            with suppress(Failed):
                cluster.journal.observe(instances)
            step.linger(step.one_of(0, 0, 0.5, 1.5, 3))
            log(f"step {number}: {action.__name__} {step.instance}")
            if (rest := action(step)) and (longest := next(rest, None)):
                unfinished[rest] = min(number + rng.randint(0, longest), numbers[-1])
        for rest in [it for it, due in unfinished.items() if due == number]:
            del unfinished[rest]
            next(rest, None)


def converge(cluster):
    def look():
        cluster.journal.observe(instances)
        cluster.reapply()
        # A finished drain is no fault, so no advice ends it.
        for host, state in agent_states().items():
            if state in ("drained", "deactivated"):
                cluster.attempt(f"agent reactivate {host}")
        found = advice.findings()
        advice.follow(cluster, found)
        require(not found, f"doctor still reports {[it['what'] for it in found]}")
        require(not cluster.may_differ, "the definitions cannot be applied")
        checks.matches_definitions(cluster)
        cluster.keeper.check()
        checks.is_spread_and_movable(cluster)
        checks.listed_backups_exist()
        checks.nothing_is_below_the_mounts()

    until(look)
    backups = set(until(open_jobs))
    until(lambda: checks.expect("unfinished backups", backups & set(open_jobs()), set()))
    cluster.journal.end_round()
    cluster.trusted = None
    advice.repeat(cluster)
    log("all is well")


def empty_trash(cluster: Cluster) -> None:
    for volume in filter(checks.is_trashed, query("volume list")):
        force = "--force" if volume["unavailable"] else ""
        cluster.attempt(f"volume destroy {volume['volume']} --yes {force}")


def remove_everything(cluster):
    def look():
        for service in query("service list"):
            cluster.journal.exempt.update(members(service["name"]))
            cluster.attempt(f"service delete {service['name']} --delete-volumes")
        empty_trash(cluster)
        checks.nothing_is_left()

    until(look)
    cluster.journal.read()


def soak(seed, rounds, skipped, incidents):
    rng = Random(seed)
    del hosts.AGENTS[4:], hosts.MASTERS[1 if seed % 2 else 3 :]
    # Swarm testing: a run with fewer kinds of steps tries more of their combinations.
    weights = dict(rng.sample(list(WEIGHTS.items()), len(WEIGHTS) * 2 // 3))
    keeper_flags = ["--operation-ids"] * (seed // 2 % 2)
    cluster = Cluster(rng, None if seed % 3 else "40s", keeper_flags, has_path_disks=seed % 8 < 4)
    until(lambda: holdfast("secret set restic --role db --from-file -", input="for the backups"))
    converge(cluster)
    for service in SIZES:
        until(lambda it=service: holdfast(f"backup create {it} --wait"))
    for first in range(1, rounds * STEPS_PER_ROUND, STEPS_PER_ROUND):
        play_round(cluster, seed, range(first, first + STEPS_PER_ROUND), weights, skipped)
        log("following the advice")
        converge(cluster)
    # A copy that a restore has trashed leaves its disk reserved, for the framework to release.
    until(lambda: empty_trash(cluster))
    cluster.keeper.release()
    remove_everything(cluster)
    if incidents:
        Database(cluster, Random(f"database {seed}")).run(incidents)
        remove_everything(cluster)
    checks.nothing_panicked()


def main():
    parser = argparse.ArgumentParser(prog="tests/workloads/run")
    parser.add_argument("folder", metavar="HOLDFAST")
    parser.add_argument("workload", choices=["soak"])
    parser.add_argument("seed", type=int)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--incidents", type=int, choices=range(5), default=2)
    parser.add_argument("--skip", type=int, nargs="+", default=[], metavar="STEP")
    parser.add_argument("--logs", type=os.path.abspath, help="keep a failed run's logs there")
    options = parser.parse_args()
    test_verdicts()
    test_database_verdicts()
    os.chdir(options.folder)
    try:
        soak(options.seed, options.rounds, options.skip, options.incidents)
    except (Failed, Violation) as error:
        views = ["doctor", "restore status", "volume list", "move list", "backup jobs"]
        for view in views + [f"service inspect {service}" for service in [*SIZES, NAME]]:
            subprocess.run(["./holdfast", *view.split()], check=False)
        if options.logs:
            others = shutil.ignore_patterns("cluster", "holdfast", "keeper", "repositories", "*.img")
            shutil.copytree(".", options.logs, ignore=others, dirs_exist_ok=True)
        raise SystemExit(f"seed {options.seed} failed: {error}") from error
    log(f"seed {options.seed} passed")


main()
