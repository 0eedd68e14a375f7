"""Backups to S3, overlapped with a move, a drain, a restore of the masters and lost machines."""

import subprocess
import time
from contextlib import contextmanager
from pathlib import Path

import hosts
from databases import PASSWORD
from hosts import holdfast, query, require, until
from steps import WAIT, instances

SERVER = "192.0.2.254:9000"
TARGET = f"s3:http://{SERVER}/backups"
KEY = "key-of-the-backups"


def host():
    return instances("postgres")[0]["host"]


@contextmanager
def from_backup(trial):
    """Takes a backup. After the block, only the writes between the two may be missing."""
    captured = time.monotonic()
    holdfast(f"backup create postgres-0 {WAIT}")
    yield
    trial.written[:] = [it for it in trial.written if it[1] < captured]
    trial.check()


def configure(trial):
    Path("s3/backups").mkdir(parents=True)
    Path("key").write_text(KEY)
    subprocess.Popen(["rclone", "serve", "s3", "-q", "--config=", f"--addr={SERVER}", f"--auth-key={KEY},{KEY}", "s3"])
    holdfast("secret set key --role db --from-file key")
    secrets = ", ".join(f"{name}: {{secret: key}}" for name in ("password", "access_key", "secret_key"))
    for service in trial.services:
        trial.edit(service, lambda it: f"{it}\nbackup: {{to: '{TARGET}', every: 1h, max_pause: 30s, {secrets}}}\n")
    holdfast(f"service apply -f {trial.file} {WAIT}")


def run(trial):
    configure(trial)
    holdfast("backup create postgres-0")
    trial.run("move")
    until(lambda: require(query("backup list postgres"), "no backup"))
    print("backup during a move: ok")

    with from_backup(trial):
        drained = host()
        trial.database.sql(drained, "CREATE TABLE later ()")
        holdfast("service restore postgres-0 --yes")
        hosts.kill_leader()
        # The drain is refused until the restore has ended.
        until(lambda: holdfast(f"agent drain {drained} --move-volumes --yes"))
        until(lambda: require(host() != drained, "it has not moved"))
        until(lambda: trial.database.sql(host(), "CREATE TABLE later ()"))
        until(lambda: holdfast(f"agent reactivate {drained}"))
    print("restore during a drain and a failover: ok")

    with from_backup(trial):
        hosts.restore_masters()
        lost = host()
        hosts.crash([lost])
        until(lambda: holdfast("service recover postgres-0 --dry-run"))
        holdfast(f"service recover postgres-0 --yes {WAIT}")
        hosts.boot(lost)
    require(host() != lost, "the returned machine serves")
    holdfast("service recover postgres-0 --keep recovered --yes")
    print("recovery under restored masters: ok")

    with from_backup(trial):
        hosts.crash(hosts.MASTERS + hosts.AGENTS)
        hosts.shell("rm -r cluster/data/*/agent")
        for it in hosts.MASTERS:
            hosts.replace_master_disk(it)
        for it in hosts.MASTERS + hosts.AGENTS:
            hosts.boot(it)
        until(lambda: require(len(query("agent list")) == len(hosts.AGENTS), "agents are missing"))
        until(lambda: holdfast("secret set postgres-password --role db --from-file -", input=PASSWORD))
        keys = "--password-file key --access-key-file key --secret-key-file key"
        holdfast(f"service restore postgres --from {TARGET} --role db {keys} {WAIT}")
    holdfast(f"backup create postgres {WAIT}")
