"""Faults of the agents' disks: lost, swapped, late, full, failed, damaged and outdated ones."""

from functools import partial

import agent_logs
import installed
from commands import log
from hosts import shell
from machines import DATA_DIR, WORK_DIR, fill, path

from .step import kind


@kind
def lose_disk(step):
    cluster, host = step.cluster, step.agent()
    cluster.power_off(host)
    cluster.data.lose(host)
    cluster.replace_disk(host, DATA_DIR)
    cluster.new_disks.add(host)
    step.later(partial(cluster.power_on, host))


@kind
def swap_disks(step):
    """Two hosts boot with each other's data disk, until somebody notices."""
    cluster, first = step.cluster, step.agent()
    pair = first, step.lock_agent(step.other_agent(first))

    def swap():
        log(f"  {' and '.join(pair)} exchange their data disks")
        for host in pair:
            cluster.power_off(host)
        images = [cluster.unmount(host, DATA_DIR) for host in pair]
        for host, image in zip(pair, reversed(images), strict=True):
            installed.mount_disk(host, image, at=DATA_DIR)
            cluster.power_on(host)

    swap()
    step.linger(1)
    step.later(swap)


@kind
def mount_late(step):
    cluster, host = step.cluster, step.agent()
    cluster.power_off(host)
    image = cluster.unmount(host, DATA_DIR)
    log(f"  {host} lacks its data disk")
    cluster.power_on(host)
    step.linger(1)

    def mount():
        log(f"  {host} mounts its data disk")
        hidden = list(path(host, DATA_DIR).glob("volumes/roles/*/*"))
        installed.mount_disk(host, image, at=DATA_DIR)
        cluster.hidden += hidden

    step.later(mount)


@kind
def fill_disk(step):
    step.later(fill(step.agent(), step.one_of(DATA_DIR, WORK_DIR)))


@kind
def fail_disk(step):
    """The file system fails as after an I/O error, and is repaired with a reboot."""
    cluster, host = step.cluster, step.agent()
    cluster.fail_disk(host, DATA_DIR)
    step.later(partial(cluster.power_off, host), partial(cluster.power_on, host))


@kind
def corrupt_checkpoint(step):
    """The agent's last words then lead the operator."""
    cluster, host = step.cluster, step.agent()
    cluster.kill(host)
    cluster.exempt_from_budget()
    log(f"  the checkpoint of {host} is overwritten")
    shell(f"dd if=/dev/zero of={path(host, WORK_DIR)}/meta/agent.redb count=16 conv=notrunc,fsync")
    cluster.systemctl("start", host)
    step.linger(1)
    step.later(partial(agent_logs.follow, cluster), partial(cluster.learn_agent_id, host))


@kind
def revert_work_dir(step):
    """The system disk goes back to an image, and the data disk stays."""
    cluster, host = step.cluster, step.agent()
    image = installed.copy_disk(host, at=WORK_DIR)

    def revert():
        cluster.power_off(host)
        cluster.replace_disk(host, WORK_DIR, image)
        cluster.reverted.add(cluster.agent_ids[host])
        cluster.power_on(host)

    step.later(revert)
