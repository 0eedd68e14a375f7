"""Two teams with one Unix user stay separate through a move and a drain, and one is revoked.

`run` restarts no master. The step `teams_outage` continues from its result.
"""

import json
import os
import subprocess
from pathlib import Path

import hosts
from hosts import Failed, holdfast, query, require, until

TEAMS = {"ann": "ads", "sam": "shop"}


def refused(line: str, reason: str) -> None:
    try:
        holdfast(line)
    except Failed as error:
        require(reason in str(error), error)
    else:
        raise Failed(f"{line} succeeded")


def on_agents(name: str) -> str:
    """Returns flags with which the operator asks the masters, and this principal the agent."""
    return f"--agent-credential config/holdfast/imported/{name}.json"


def create(name: str, role: str) -> None:
    Path("context.toml").write_text(holdfast(f"principal create {name} --role {role}"))
    holdfast("context import context.toml")
    holdfast(f"--context {name} secret set key --role {role} --from-file -", input=name)
    service = {
        "name": role,
        "role": role,
        "user": "nobody",
        "command": "echo $KEY | tee data/owner; exec sleep infinity",
        "env": {"KEY": {"secret": "key"}},
        "ready": {"command": "test -s data/owner"},
        "resources": {"cpus": 0.1, "mem": 32},
        "volumes": [{"name": "data", "size": "16MiB"}],
    }
    holdfast(f"--context {name} service apply -f - --wait", input=json.dumps(service))


def accesses(role: str) -> list[str]:
    return [
        f"task logs {role}-0",
        f"task exec {role}-0 -- cat data/owner",
        f"volume export {role}-0-data --freeze -f -",
    ]


def check_separation() -> None:
    for (name, role), other in zip(TEAMS.items(), reversed(TEAMS), strict=True):
        visible = [it["name"] for it in query(f"--context {name} service list")]
        require(visible == [role], f"{name} sees {visible}")
        for line in accesses(role):
            require(name in holdfast(f"--context {name} {line}"), f"{line} lacks the data")
            refused(f"--context {other} {line}", "no ")
            refused(f"{on_agents(other)} {line}", "Not authorized")


def instance(role: str) -> dict[str, str]:
    return dict(query(f"service inspect {role}")["instances"][0])


def revoke() -> None:
    task = instance("ads")["task_id"]
    streams = []
    for line in "task logs ads-0 --follow", "task exec ads-0 -- tail -f data/owner":
        stream = subprocess.Popen(
            ["./holdfast", "--context=ann", *line.split()],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        require(stream.stdout and stream.stdout.read(1), f"{line} has no output")
        streams.append(stream)
    refused("principal delete ann", "--new-owner")
    holdfast("principal delete ann --new-owner operator")
    for stream in streams:
        require(stream.wait(hosts.DEADLINE) != 0, "a stream ended without an error")
    error = streams[-1].communicate()[1].decode()
    require("revoked" in error, f"exec does not name the cause: {error}")
    until(check_revoked)
    require(instance("ads")["task_id"] == task, "the instance restarted")
    until(
        lambda: require(
            "as nobody: tail" in holdfast("audit list -o json"), "the exec is not audited"
        )
    )


def check_revoked() -> None:
    refused("--context ann service list", "revoked")
    for line in accesses("ads"):
        refused(f"{on_agents('ann')} {line}", "wrong credentials")
    holdfast("--context sam task exec shop-0 -- true")


def run(_trial: object) -> None:
    os.environ["XDG_CONFIG_HOME"] = str(Path("config").resolve())
    for name, role in TEAMS.items():
        create(name, role)
    check_separation()
    agent = instance("shop")["agent_id"]
    holdfast(f"agent drain {agent} --move-volumes --wait --yes")
    holdfast(f"agent reactivate {agent}")
    holdfast(f"--context ann service move ads-0 --to {agent} --wait")
    check_separation()
    holdfast("snapshot save teams.snap")
    revoke()
