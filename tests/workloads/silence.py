"""Drops the leader's packets during a move and a drain, and after a restore of the masters."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import hosts
from hosts import holdfast, query, require, until
from steps import WAIT, Trial, instances


def followed_hints() -> int:
    logs = (Path(f"{host}.log").read_text() for host in hosts.AGENTS)
    return sum(log.count("another master has become the leader") for log in logs)


@contextmanager
def silent_leader() -> Iterator[None]:
    leader, before = until(hosts.leader), followed_hints()
    hosts.shell(f"ip link set v{leader} nomaster")
    until(lambda: require(followed_hints() > before, "no agent has followed a hint"))
    yield
    hosts.shell(f"ip link set v{leader} master br0")


def during_move(line: str) -> None:
    """Runs a command, and silences the leader once it has started a move."""
    before = len(query("move list"))
    with ThreadPoolExecutor() as pool:
        command = pool.submit(holdfast, f"{line} {WAIT}")
        until(lambda: require(command.done() or len(query("move list")) > before, "no move"))
        with silent_leader():
            command.result()


def run(trial: Trial) -> None:
    taken = {it["host"] for it in instances(trial.service)}
    target = next(host for host in hosts.AGENTS if host not in taken)
    during_move(f"service move {trial.service}-0 --to {target}")
    trial.check()
    during_move(f"agent drain {target} --move-volumes --yes")
    trial.check()
    hosts.restore_masters()
    with silent_leader():
        holdfast(f"service restart {trial.service} {WAIT}")
