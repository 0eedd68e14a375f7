"""Jobs on reservations and volumes outside services, and the timers that save them."""

import tarfile
from pathlib import Path

from cluster import FILE, open_purges
from commands import ask, must
from data import KEEPER, PLAIN, VOLUMES
from journal import WIPE, Violation
from machines import DATA_DIR
from programs import is_trashed

from .step import Skipped, kind


def current(step, volume):
    """Returns the full name of a volume's copy that is in use."""
    found = [it for it in ask("volume list") if it["id"] == volume and not is_trashed(it)]
    found = [it for it in found if not it.get("incoming")]
    if len(found) != 1:
        raise Skipped(f"{volume} has {len(found)} usable copies")
    return found[0]["volume"]


def move_flags(step, owner):
    other = f"--to {step.other_agent(step.home(owner))}"
    return step.some_of(other, "--keep-source 3s", "--rate-limit 80KiB")


@kind
def write_rows(step):
    step.cluster.write_rows(step.volume, step.one_of(1, 10, 25))


@kind
def move_volume(step):
    volume = step.volume if step.volume in (PLAIN, "orders") else step.one_of(PLAIN, "orders")
    step.attempt(f"volume move {current(step, volume)} {move_flags(step, volume)}")


@kind
def move_reservation(step):
    owner = step.owner if step.owner == KEEPER else "ledger-a"
    role = VOLUMES.get(owner, KEEPER)
    listed = [it for it in ask("reservation list") if it["role"] == role]
    for reservation in [it for it in listed if "cpus" in it["quantities"]][:1]:
        step.attempt(f"reservation move {reservation['reservation_id']} {move_flags(step, owner)}")


@kind
def resize_volume(step):
    cluster, volume = step.cluster, step.volume
    if volume == PLAIN:
        name = current(step, volume)
        grow, shrink = f"volume grow {name} --by 4 --reserve", f"volume shrink {name} --by 1"
        step.attempt(step.one_of(grow, shrink))
    else:
        # If the file is refused now, a later run of the pipeline grows the volume.
        cluster.sizes[volume] += 2
        cluster.write_file()
        step.attempt(f"apply -f {FILE}")


@kind
def protect_volume(step):
    cluster, name = step.cluster, current(step, PLAIN)
    step.lock(PLAIN)
    command = "volume unprotect" if cluster.is_protected else "volume protect"
    if not step.attempt(f"{command} {name}").is_refused:
        cluster.is_protected = not cluster.is_protected


@kind
def trash_volume(step):
    """A slip, which the operator notices in time."""
    step.lock(PLAIN)
    name = step.cluster.trashed = current(step, PLAIN)
    step.attempt(f"volume destroy {name} --grace 24h --yes")
    step.later(step.cluster.restore_plain)


@kind
def recreate_volume(step):
    cluster = step.cluster
    step.lock(PLAIN)
    name = current(step, PLAIN)
    result = step.attempt(f"volume destroy {name} --yes", [(PLAIN, WIPE)])
    if result and cluster.is_protected and not (cluster.may_differ or cluster.protection_may_differ):
        raise Violation(f"the protected volume {name} was destroyed")
    cluster.lacks_plain |= not result.is_refused
    step.later(cluster.restore_plain)


@kind
def export_and_import(step):
    """The archive must have the rows that were acknowledged before the export."""
    cluster, owner = step.cluster, step.owner if step.owner == KEEPER else step.volume
    name, file = current(step, owner), Path(f"export-{step.number}.tar")
    step.data.read()
    rows = step.data.latest[owner].count
    if not step.attempt(f"volume export {name} --freeze --force -f {file}") or not file.exists():
        return
    with tarfile.open(file) as archive:
        saved = [archive.extractfile(it).read() for it in archive if it.name.endswith("rows")]
    count = b"".join(saved).count(b"\n")
    # Masters that were restored may not know the newest copy yet.
    if count < rows and not step.data.may_lose(owner) and not cluster.is_restored:
        raise Violation(f"the export of {name} has {count} of {rows} rows")
    agent, copy = cluster.agent_ids[step.one_of(*cluster.agents)], f"copy-{step.number}"
    place = f"--agent {agent} --role scratch --root {DATA_DIR} --size 20 --path main --reserve"
    if cluster.attempt(f"volume create {copy} {place} --wait --timeout 2s"):
        step.attempt(f"volume import {copy} -f {file}")


@kind
def lease_and_purge(step):
    cluster = step.cluster
    place = f"--agent {cluster.agent_ids[step.home()]} --role scratch"
    flags = f"--resources cpus:0.1 --label step={step.number} {step.some_of('--ttl 2s')}"
    step.attempt(f"reservation create {place} {flags}")

    def release():
        ids = [it["reservation_id"] for it in ask("reservation list") if it["role"] == "scratch"]
        commands = ["purge role scratch --yes", f"purge label step={step.number} --yes"]
        commands += [f"reservation renew {it}" for it in ids[:1]]
        commands += [f"reservation delete {it} --yes" for it in ids[:1]]
        step.attempt(step.one_of(*commands))
        for purge in open_purges()[: step.number % 2]:
            cluster.attempt(f"purge cancel {purge}")

    step.later(release)


@kind
def run_backup_timer(step):
    step.cluster.timers.start(f"backup-{VOLUMES.get(step.owner, KEEPER)}")


@kind
def follow_doctor(step):
    """The operator looks while the faults last."""
    for _ in range(3):
        step.run.operator.follow()


@kind
def retire_timer(step):
    """A timer that runs again is expected again."""
    step.require_this_release()
    must(f"timer retire {step.one_of('healer', 'backup-shop')}")
