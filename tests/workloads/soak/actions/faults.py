"""The drills' faults of processes, networks and power, for masters and agents alike."""

import signal
from functools import partial

import hosts
from commands import log
from hosts import shell
from installed import MASTER_DIR
from machines import MASTER, fill, image_of, path

from .step import kind

# Each is a rule of nftables for the packets that a host receives.
NETWORK_FAULTS = {
    "loses a fifth of its packets": "numgen random mod 5 0",
    "gets no full-size packets": "meta length gt 1200",
    "takes no new connection on its public port": "tcp dport {5050, 5051} tcp flags syn",
    "hears no master": "tcp dport 6050",
}


def crash(step, host):
    step.cluster.kill(host)
    step.later(partial(step.cluster.systemctl, "start", host))


def cut_power(step, *group):
    for host in group:
        step.cluster.power_off(host)
    step.later(*(partial(step.cluster.power_on, host) for host in group))


def partition(step, host):
    step.cluster.unplug(host)
    step.later(partial(step.cluster.plug, host))


def degrade(step, host):
    name, rule = step.one_of(*NETWORK_FAULTS.items())
    log(f"  {host} {name}")
    nft = f"ip netns exec {host} nft"
    chain = f"chain input {{ type filter hook input priority 0; iifname eth0 {rule} drop; }}"
    shell(f"{nft} 'table inet fault {{ {chain}; }}'")
    step.later(lambda: (log(f"  the network of {host} works"), shell(f"{nft} flush ruleset")))


def pause(step, host):
    log(f"  {host}: kill -STOP")
    process = step.cluster.units[host, step.cluster.unit_of(host)]
    process.send_signal(signal.SIGSTOP)
    step.later(lambda: (log(f"  {host}: kill -CONT"), process.send_signal(signal.SIGCONT)))


@kind
def kill_master(step):
    crash(step, step.master())


@kind
def kill_agent(step):
    crash(step, step.agent())


@kind
def cut_off_master(step):
    step.one_of(partition, cut_power)(step, step.master())


@kind
def cut_off_agent(step):
    step.one_of(partition, cut_power, cut_power)(step, step.agent())


@kind
def degrade_master(step):
    step.one_of(degrade, degrade, pause)(step, step.master())


@kind
def degrade_agent(step):
    step.one_of(degrade, pause)(step, step.agent())


@kind
def hang_master_disk(step):
    folder = path(step.master(), MASTER_DIR)
    image_of(folder)
    log(f"  {folder} hangs")
    shell(f"fsfreeze --freeze {folder}")
    step.later(lambda: (log(f"  {folder} works"), shell(f"fsfreeze --unfreeze {folder}")))


@kind
def fill_master_disks(step):
    step.lock("masters")
    group = step.rng.sample(step.cluster.masters, step.one_of(1, 2, 3))
    step.later(*[fill(host, MASTER_DIR) for host in group])


@kind
def lose_quorum(step):
    """Two masters crash, so that the agent restarts a task by itself."""
    cluster = step.cluster
    step.lock("masters")
    group = step.rng.sample(cluster.masters, 2)
    for host in group:
        cluster.kill(host)
    if run := step.data.serving().get(step.instance):
        hosts.send(signal.SIGKILL, [run.pid])
    step.linger(1)
    step.linger(3)
    for host in group:
        cluster.systemctl("start", host, MASTER)


@kind
def cut_all_power(step):
    cluster = step.cluster
    step.lock("masters")
    held = {it for job in cluster.jobs for it in job.locks}
    group = cluster.masters + [step.lock_agent(it) for it in cluster.agents if it not in held]
    for host in group:
        cluster.power_off(host)
    for host in step.rng.sample(group, len(group)):
        cluster.power_on(host)
