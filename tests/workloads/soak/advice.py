"""An operator who repairs the cluster only with the steps of `doctor` and `restore status`.

The operator cannot see the journal, and no step gets permission to lose data.
"""

import json
import subprocess

from cluster import Cluster, Outcome
from hosts import query, require
from journal import Violation

# These findings report a busy machine, and crashes that the test has caused.
EXPECTED = {"master", "crash_loop"}
# All machines are back with their disks, so the operator waits instead of giving one up.
FOR_LOST_MACHINES = {"mark_gone", "recover", "replace", "restore"}


def findings():
    # The exit code is not 0 if there are findings.
    done = subprocess.run(["./holdfast", "doctor", "-o", "json"], capture_output=True, check=False)
    require(done.stdout, f"doctor: {done.stderr}")
    found = json.loads(done.stdout)["findings"]
    return [it for it in found if it["kind"] not in EXPECTED and it["severity"] != "note"]


def commands(steps):
    """Yields the alternatives that are commands, up to one that only needs patience."""
    for step in steps:
        kind = step["action"]["type"]
        if kind in ("wait", "start_agent"):
            return
        gives_up_machine = kind in FOR_LOST_MACHINES or step["action"].get("force")
        if step["kind"] == "change" and not gives_up_machine:
            yield step


def follow(cluster, found):
    """Takes the first step that succeeds, preferring those that keep all data."""
    if any(it["kind"] == "restore_unfinished" for it in found):
        found = [query("restore status")]
    steps = [step for it in found for step in commands(it["steps"])]
    for step in sorted(steps, key=lambda it: it["gives_up_data"]):
        if cluster.attempt(step["argv"]) != Outcome.REFUSED:
            if "--lost" in step["argv"]:
                cluster.old_advice.append(step["argv"])
            return


def for_lost(kind: str, instance: str) -> list[str]:
    """Returns the advised command of a kind for an instance on a lost machine, if there is one."""
    for step in (step for it in findings() for step in it["steps"]):
        if (step["action"]["type"], step["action"].get("instance")) == (kind, instance):
            return step["argv"]
    return []


def repeat(cluster: Cluster) -> None:
    """Runs old advice while all is well, so that each command must be refused."""
    while cluster.old_advice:
        command = cluster.old_advice.pop()
        if cluster.attempt(command) == Outcome.DONE:
            raise Violation(f"outdated advice was accepted: {' '.join(command)}")
