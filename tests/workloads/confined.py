"""Confines a team that already runs PostgreSQL, and lets a second team try to get at it."""

import json
import os
import subprocess
from pathlib import Path

import hosts
from hosts import holdfast, require, until
from steps import WAIT, Trial, instances
from teams import refused


def add(name: str, flags: str) -> None:
    Path("context.toml").write_text(holdfast(f"principal create {name} {flags}"))
    holdfast("context import context.toml")
    holdfast(f"--context {name} secret set key --from-file -", input=name)


def findings() -> str:
    """A busy machine gives `doctor` other problems, and so the exit code 1."""
    return subprocess.run(["./holdfast", "doctor"], capture_output=True, text=True, check=False).stdout


def apply(name: str, flags: str = WAIT, **keys: object) -> str:
    """Returns the command with which `sam` applies a service."""
    service = {"name": name, "user": "games", "command": "chmod 755 .; exec sleep infinity"}
    service |= {"resources": {"cpus": 0.1, "mem": 32}, "volumes": [{"name": "data", "size": 16}], **keys}
    Path("service.json").write_text(json.dumps(service))
    return f"--context sam service apply -f service.json {flags}"


def run(trial: Trial) -> None:
    os.environ["XDG_CONFIG_HOME"] = str(Path("config").resolve())
    for host in hosts.AGENTS:
        hosts.FLAGS[host] = "--backup-dirs /mnt/backups"
        hosts.kill_agent(host)
        hosts.boot(host)
    add("ann", "--role db")
    add("sam", "--role shop --user games")
    trial.edit("postgres", lambda it: it + "\nbackup: {to: /mnt/backups/db, max_pause: 30s, password: {secret: key}}\n")
    holdfast(f"--context ann service apply -f {trial.file} {WAIT}")
    holdfast(f"--context ann backup create postgres {WAIT}")
    require("team db is not confined" in findings(), "doctor does not name the team")
    refused("team set db --user daemon", "could no longer start")
    holdfast("team set db --user postgres --backup-dir /mnt/backups/db")
    holdfast("team set shop --backup-dir /mnt/backups/shop")
    holdfast("quota set shop --limit mem:512")
    require("not confined" not in findings(), "a team is still not confined")

    home = instances("postgres")[0]["host"]
    holdfast(apply("cart", placement={"hosts": [home]}))
    refused(apply("other", user="postgres"), "as user 'postgres'")
    refused(f"--context sam reservation create --agent {home} --resources mem:512", "quota limit")
    backup = {"to": "/mnt/backups/db", "password": {"secret": "key"}}
    refused(apply("cart", backup=backup), "another role has its backups there")
    # Only an agent can see this link.
    Path("/mnt/backups/shop").mkdir()
    Path("/mnt/backups/shop/link").symlink_to("/mnt/backups/db")
    holdfast(apply("cart", placement={"hosts": [home]}, backup=backup | {"to": "/mnt/backups/shop/link"}))
    refused(f"--context sam backup create cart {WAIT}", "another role has its backups there")

    # The agent keeps the records through its restart while there is no leader.
    address = f"{home}:5051"
    hosts.crash(hosts.MASTERS)
    hosts.kill_agent(home)
    hosts.boot(home)
    until(lambda: holdfast(f"--context sam task exec --agent-address {address} cart-0 -- true"))
    refused(f"--context sam task exec --agent-address {address} -u postgres cart-0 -- true", "as user 'postgres'")
    for host in hosts.MASTERS:
        hosts.boot(host)
    until(lambda: holdfast(f"--context sam service delete cart --delete-volumes {WAIT}"))

    hosts.power_off(home)
    until(lambda: holdfast(f"--context ann service recover postgres-0 --yes {WAIT}"))
    keys = set(trial.database.read(trial.member(0)))
    require(trial.written[0][0] in keys, "the recovered instance lacks the data of its backup")
    trial.written[:] = [it for it in trial.written if it[0] in keys]
