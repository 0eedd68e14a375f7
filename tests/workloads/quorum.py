"""Kills a database's server while there is no leader. Its agent must restart it as the same task."""

import os
import signal
import time
from pathlib import Path
from typing import Any

import hosts
from hosts import MASTERS, holdfast, query, require, until

WAIT = f"--wait --timeout {hosts.DEADLINE}s"
SERVERS = {"postgres", "etcd", "mariadbd"}


def instance(trial: Any) -> Any:
    return until(lambda: query(f"service inspect {trial.service}"))["instances"][0]


def server(host: str) -> int:
    """Returns the pid of the oldest server process on a host."""
    for pid in sorted(map(int, hosts.output("ip", "netns", "pids", host).split())):
        if Path(os.path.realpath(f"/proc/{pid}/exe")).name in SERVERS:
            return pid
    raise hosts.Failed(f"no server runs on {host}")


def kill(trial: Any, host: str) -> int:
    """Kills the first member, waits until it serves its data again, and returns its new pid."""
    keys, old, begin = {key for key, _ in trial.written[:]}, server(host), time.monotonic()
    os.kill(old, signal.SIGKILL)
    until(lambda: require(not Path(f"/proc/{old}").exists(), "it still runs"))
    until(lambda: require(keys <= set(trial.database.read(trial.member(0))), "keys are missing"))
    print(f"it serves again after {time.monotonic() - begin:.1f} s")
    return server(host)


def expect_kept(trial: Any, before: Any, pid: int) -> None:
    def shows_crash() -> None:
        last = instance(trial)["last_exit"]
        require(last and last["task_id"] == before["task_id"], f"the last exit is {last}")

    until(shows_crash)
    trial.check()
    require(instance(trial)["task_id"] == before["task_id"], "it has a new task")
    require(server(before["host"]) == pid, "it has a new process")


def run(trial: Any) -> None:
    before = instance(trial)
    name, host = before["name"], before["host"]
    hosts.crash(MASTERS)
    kill(trial, host)
    pid = kill(trial, host)
    require(holdfast(f"task logs {name} --stderr --agent-address {host}:5051"), "no log")
    hosts.boot(MASTERS[0])
    require(until(lambda: query("service list"))[0]["stale"], "the list is not marked")
    require(holdfast(f"task logs {name} --stderr"), "no log")
    require(holdfast(f"task exec {name} printenv HOLDFAST_START") == "restart\n", "it bootstraps")
    for master in MASTERS[1:]:
        hosts.boot(master)
    expect_kept(trial, before, pid)
    print(holdfast(f"service inspect {trial.service}"), holdfast(f"service events {trial.service}"))

    # The masters go silent, so the agent's session stays open, and they return from a snapshot.
    holdfast(f"service move {name} {WAIT}")
    trial.check()
    before = instance(trial)
    holdfast("snapshot save quorum.snap")
    hosts.shell("; ".join(f"ip link set v{it} nomaster" for it in MASTERS))
    pid = kill(trial, before["host"])
    hosts.crash(MASTERS)
    hosts.shell("; ".join(f"ip link set v{it} master br0" for it in MASTERS))
    hosts.restore_masters("quorum.snap")
    expect_kept(trial, before, pid)
    holdfast(f"agent drain {before['host']} --move-volumes --yes {WAIT}")
