"""Loses one host for good, and then two that return. The operator only runs the commands of `doctor`.

The service has no backup to go back to, so no step has a reason to give up an acknowledged write.
"""

import json
import subprocess
from collections.abc import Callable

import hosts
from databases import request
from hosts import holdfast, query, require, until
from steps import Trial, instances


def doctor(*flags: str) -> str:
    # The exit code is not 0 if there are findings.
    done = subprocess.run(["./holdfast", "doctor", *flags], capture_output=True, text=True, check=False)
    require(done.stdout, f"doctor: {done.stderr}")
    return done.stdout


def follow(goal: Callable[[], None]) -> None:
    """Runs the first command of each finding, unless it says to wait, until the goal holds and none is left."""

    def look() -> None:
        for finding in json.loads(doctor("-o", "json"))["findings"]:
            step = next((it for it in finding["steps"] if it["kind"] in ("change", "wait")), None)
            if step and step["argv"]:
                print(f"  {step['command']}{' (gives up data)' * step['gives_up_data']}: {step['text']}")
                # The leader refuses a step whose conditions have ended since the report, and says why.
                subprocess.run(["./holdfast", *step["argv"]], stdout=subprocess.DEVNULL, check=False)
                raise hosts.Failed(f"doctor still advises {step['command']}")
        goal()

    until(look)


def all_is_well() -> None:
    """A slow fsync comes from the load on the test's machine, and is the only warning that may remain."""
    found = [json.dumps(it) for it in json.loads(doctor("-o", "json"))["findings"] if it["severity"] != "note"]
    require(all("an fsync on master" in it for it in found), found)


def by_importance(trial: Trial) -> list[str]:
    """Returns the members' hosts, with those first that are sure to have the newest write."""

    def rank(index: int) -> tuple[bool, bool]:
        if trial.service == "etcd":
            status = request(trial.member(index), 2379, "/v3/maintenance/status", {})
            return status.get("leader") == status["header"]["member_id"], False
        members = request(trial.member(index), 8008, "/cluster")["members"]
        roles = [it["role"] for it in members if it["name"] == f"patroni-{index}"]
        return "leader" in roles, "sync_standby" in roles

    found = instances(trial.service)
    return [found[index]["host"] for index in sorted(range(trial.count), key=rank, reverse=True)]


def lose(trial: Trial, count: int, alive: list[str]) -> list[str]:
    """Cuts the power of hosts, and follows the advice until the leader counts all of them as lost."""
    lost = until(lambda: by_importance(trial))[:count]
    print(f"  {' and '.join(lost)} lost power")
    hosts.resolve_through([it for it in alive if it not in lost])
    # The database must get no time to fail over between the two.
    for cut in (hosts.unplug, hosts.power_off):
        for host in lost:
            cut(host)

    def is_noticed() -> None:
        left = [it for it in query("agent list") if hosts.absence(it) != "lost"]
        require(len(left) == len(alive) - count, holdfast("agent list"))

    follow(is_noticed)
    # The last report may be from just before that.
    follow(lambda: None)
    return lost


def run(trial: Trial) -> None:
    dead = lose(trial, 1, hosts.AGENTS)
    follow(all_is_well)
    trial.check()
    away = lose(trial, 2, [it for it in hosts.AGENTS if it not in dead])
    print(doctor())
    for host in away:
        hosts.power_on(host)
    follow(all_is_well)
