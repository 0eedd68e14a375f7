"""The losses of masters, with the runbook's way back. `doctor` leads through the rest."""

from functools import partial
from pathlib import Path

import installed
from commands import ask, execute, must
from hosts import require
from installed import MASTER_DIR
from journal import Violation
from machines import MASTER

from .masters import add_master, require_voters
from .step import kind

CONFIG = "--config /etc/holdfast/master.toml"


def key_files(cluster):
    """The last release takes only one file."""
    files = sorted(Path.cwd().glob("cluster.keys*"))[: 1 if cluster.is_release else None]
    return " ".join(f"--keys {it}" for it in files)


def recent_backup(step):
    return step.one_of(*step.cluster.backups[-3:])


def restore_command(backup):
    return f"snapshot restore {Path(backup.file).resolve()} {CONFIG}"


def join_the_others(cluster, others):
    stages = [stage for host in others for stage in add_master(cluster, host)]
    return [*stages, partial(require_voters, cluster)]


@kind
def back_up_masters(step):
    step.cluster.save_masters()


@kind
def rehearse_restore(step):
    step.require_this_release()
    step.lock("keys")
    # As the manual says, a restore can bring back secrets that need an earlier key.
    if step.cluster.is_restored_since_keys:
        step.cluster.save_keys()
    step.cluster.save_masters()
    result = execute(f"drill restore {step.cluster.backups[-1].file} --keys cluster.keys")
    if result.is_refused:
        raise Violation(f"the current backup and keys cannot be restored: {result.output}")


@kind
def restore_on_a_spare(step):
    """Somebody tests a backup with the real command, on a machine that the Raft ports shut out."""
    cluster = step.cluster
    step.lock("masters", "keys")
    spare = cluster.add_host(MASTER)
    installed.run(spare, "ip rule add ipproto tcp dport 6050 unreachable")
    flags = f"{key_files(cluster)} --host {spare}"
    # The guard against running masters is only the first defence.
    flags += step.one_of("", " --ignore-members" * (not cluster.is_release))
    if execute(f"{restore_command(recent_backup(step))} {flags}", host=spare):
        cluster.systemctl("start", spare, MASTER)
        step.linger(3)
    step.later(partial(cluster.remove_host, spare))


@kind
def lose_two_masters(step):
    cluster, survivor = step.cluster, step.master()
    others = [it for it in cluster.masters if it != survivor]
    last_call = cluster.client.last
    cluster.await_replication(survivor)
    for host in others:
        cluster.power_off(host)
    cluster.systemctl("stop", survivor)
    cluster.go_back(last_call, cluster.issued)
    # One host returns with an empty disk, and the other with its old data.
    cluster.replace_disk(others[0], MASTER_DIR)
    for host in others:
        cluster.systemctl("disable --now", host)
        cluster.power_on(host)
    must(f"recover {CONFIG} --yes", host=survivor)
    cluster.systemctl("start", survivor)
    step.later(*join_the_others(cluster, others))


@kind
def lose_all_master_disks(step):
    cluster, first = step.cluster, step.master()
    backup = recent_backup(step)
    for host in cluster.masters:
        cluster.kill(host)
        if step.rng.getrandbits(1):
            cluster.replace_disk(host, MASTER_DIR)
    cluster.go_back(backup.last_call, backup.issued)
    command = f"{restore_command(backup)} {'' if cluster.is_release else key_files(cluster)}"
    if not (result := step.attempt(command, host=first)):
        raise Violation(f"the masters cannot be restored: {result.errors}")
    cluster.systemctl("enable --now", first)
    step.later(*join_the_others(cluster, [it for it in cluster.masters if it != first]))


@kind
def lose_all_master_machines(step):
    cluster = step.cluster
    step.lock("masters", "keys", "machines")
    backup = recent_backup(step)
    for host in list(cluster.masters):
        cluster.remove_host(host)
    cluster.go_back(backup.last_call, backup.issued)
    first, *others = [cluster.add_host(MASTER) for _ in range(3)]
    command = f"{restore_command(backup)} {key_files(cluster)} --host {first}"
    if not (result := step.attempt(command, host=first)):
        raise Violation(f"the masters cannot be restored: {result.errors}")
    cluster.masters.append(first)
    cluster.systemctl("enable --now", first)
    must(f"context update --master {first}:5050")

    def join_again(agent):
        """The masters call only the agents in the backup."""
        host = cluster.host_of(agent)
        if host and host not in backup.agents:
            cluster.require_restartable(host)
            cluster.join(host)
            cluster.systemctl("restart", host)

    def learn_ids():
        """A later agent gets a new id, and another one may get its former id."""
        for host in cluster.agents:
            if host not in backup.agents and host not in cluster.off:
                cluster.learn_agent_id(host)

    agents = [*(partial(join_again, cluster.agent_ids[it]) for it in cluster.agents), learn_ids]
    step.later(*join_the_others(cluster, others), *agents)


def count_forks(host):
    """A master exits with this message if the leader lacks an entry that it has committed."""
    return Path(f"{host}-{MASTER}.log").read_bytes().count(b"leads without entry")


@kind
def revert_masters(step):
    """All masters go back to images of their disks, which are not from the same instant."""
    cluster = step.cluster
    step.lock("masters")
    last_call, issued = cluster.client.last, cluster.issued
    *others, newest = cluster.masters
    images = {host: installed.copy_disk(host) for host in others}
    # The last image then has further calls, and its master misses the election.
    is_late = step.rng.random() < 1 / 3
    step.linger(1 if is_late else 0)
    images[newest] = installed.copy_disk(newest)
    forks = {host: count_forks(host) for host in images}

    def revert():
        for host in images:
            cluster.power_off(host)
        cluster.go_back(last_call, issued)
        cluster.are_masters_reverted = True
        for host, image in images.items():
            cluster.replace_disk(host, MASTER_DIR, image)
            if host in others or not is_late:
                cluster.power_on(host)

    def replace_the_newer_master():
        servers = cluster.servers()
        for host in images:
            if count_forks(host) > forks[host]:
                cluster.systemctl("stop", host)
                for stage in add_master(cluster, host, f"--replaces {servers[host]['id']}"):
                    stage()
                forks[host] = count_forks(host)
        require(all(it.get("lag") == 0 for it in servers.values()), "a master is behind")
        require_voters(cluster)

    boot = partial(cluster.power_on, newest)
    step.later(revert, lambda: ask("restore status"), boot, replace_the_newer_master)
