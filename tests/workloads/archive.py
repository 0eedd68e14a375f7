"""Loses the machine of the archiving example under pgbench, undoes a mistake, and clones it."""

import os
import subprocess
import time
from pathlib import Path

import hosts
from databases import PASSWORD
from hosts import holdfast, require, until
from steps import WAIT, Trial, instances

ARCHIVES = Path("/mnt/backups/wal")


def lose_machine(trial: Trial) -> None:
    """Prints the time between the loss and the newest commit that is back."""
    member, environment = trial.member(0), os.environ | {"PGPASSWORD": PASSWORD, "PGDATABASE": "postgres"}
    bench, lost = ["pgbench", "-h", member, "-U", "postgres"], instances("postgres")[0]["host"]
    hosts.output(*bench, "-iq", env=environment)
    quiet = subprocess.DEVNULL
    with subprocess.Popen([*bench, "-nc", "4", "-T", "600"], env=environment, stdout=quiet, stderr=quiet) as load:
        time.sleep(20)
        lost_at = time.time()
        hosts.crash([lost])
        load.kill()
    trial.written.clear()
    until(lambda: holdfast("service recover postgres-0 --dry-run"))
    holdfast(f"service recover postgres-0 --yes {WAIT}")
    newest = "SELECT extract(epoch FROM max(mtime)::timestamptz), count(*) FROM pgbench_history"
    at, count = until(lambda: trial.database.sql(member, newest)).split("|")
    print(f"{int(count)} commits since the backup are back; the last {lost_at - float(at):.1f} s are lost")
    hosts.boot(lost)
    holdfast("service recover postgres-0 --keep recovered --yes")


def undo(trial: Trial) -> None:
    member = trial.member(0)
    count = "SELECT count(*) FROM pgbench_history"
    rows, before = (trial.database.sql(member, it).strip() for it in (count, "SELECT now()"))
    trial.database.sql(member, "DELETE FROM pgbench_history")
    original = trial.file.read_text()
    trial.file.write_text(original.replace('UNTIL: ""', f'UNTIL: "{before}"'))
    holdfast(f"service apply -f {trial.file} {WAIT}")
    holdfast(f"service restore postgres-0 --yes {WAIT}")
    trial.written.clear()
    require(until(lambda: trial.database.sql(member, count)).strip() == rows, "the rows are not back")
    trial.file.write_text(original)
    holdfast(f"service apply -f {trial.file} {WAIT}")


def clone() -> None:
    (original,) = ARCHIVES.iterdir()
    holdfast(f"service clone postgres copy {WAIT}")
    require(instances("copy")[0]["stopped"], "the clone has started by itself")
    holdfast(f"service start copy {WAIT}")
    until(lambda: require(list(ARCHIVES.glob("copy-*/archive/db/*/*/*.lz4")), "the clone has no archive of its own"))
    require(original.exists(), "the original's archive is gone")
    holdfast(f"service delete copy --delete-volumes {WAIT}")


def run(trial: Trial) -> None:
    holdfast(f"backup create postgres {WAIT}")
    for _ in range(3):
        lose_machine(trial)
        trial.check()
    undo(trial)
    clone()
