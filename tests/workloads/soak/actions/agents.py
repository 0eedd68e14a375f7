"""Jobs on the agents' hosts, and the loss and return of their machines."""

import json
import shutil
import time
from functools import partial
from pathlib import Path

import advice
import hosts
from cluster import instances
from commands import TIMEOUT, ask, execute, must
from data import OWNERS, owner_of
from hosts import require, until
from journal import ROLLBACK, WIPE
from machines import AGENT, WORK_DIR, path
from programs import is_trashed

from .step import Skipped, kind


def add_agent(cluster):
    """Returns the stages in which a new host joins."""
    host = cluster.add_host(AGENT)

    def register():
        cluster.learn_agent_id(host)
        cluster.agents.append(host)

    start = partial(cluster.systemctl, "enable --now", host, AGENT)
    return [partial(cluster.join, host), start, register]


def bring_back(cluster, host, authorities):
    """Returns the stages for a gone agent's machine, which may have missed a rotation."""
    agent = cluster.agent_ids[host]

    def adopt():
        cluster.dead.discard(agent)
        if agent in [it["id"] for it in ask("agent list --gone")]:
            must(f"agent adopt {agent} --yes")

    def join_again():
        cluster.power_on(host)
        if must("ca export") != authorities:
            path(host, "/etc/holdfast/agent/ca.pem").unlink(missing_ok=True)
            cluster.join_as_before(host)
        cluster.systemctl("restart", host)

    return [adopt, join_again]


def require_confirmed_rollback(cluster):
    """A machine that has missed a recovery stays off until an agent that is ahead is reconciled."""
    cluster.require_reports_after_rollback()
    if cluster.are_masters_reverted:
        restores = [it for it in advice.findings() if it["kind"] == "restore_unfinished"]
        require(not any("back in time" in it["what"] for it in restores), "an agent is ahead")


@kind
def drain_agent(step):
    host = step.home()
    moves = step.one_of("", "--move-volumes --detach", "--move-reservations --detach --keep-source 3s")
    command = step.one_of(*[f"agent drain {host} --yes {moves}"] * 3, f"agent deactivate {host}")
    step.attempt(command)
    if step.rng.getrandbits(1):
        step.later(lambda: step.attempt(f"agent reactivate {host}"))


@kind
def patch_host(step):
    """A reboot in a maintenance window."""
    cluster = step.cluster
    step.lock("maintenance")
    host = step.agent()
    start = {"start": {"nanoseconds": time.time_ns()}}
    window = {"machine_ids": [{"hostname": host}], "unavailability": start}
    Path("schedule.json").write_text(json.dumps({"windows": [window]}))
    cluster.exempt_from_budget()
    step.attempt("maintenance set -f schedule.json")
    step.attempt(f"maintenance start {host} --yes")
    step.linger(1)
    cluster.power_off(host)
    step.later(lambda: step.attempt(f"maintenance stop {host} --yes"), partial(cluster.power_on, host))


@kind
def reboot_host(step):
    """An orderly shutdown, which first stops the tasks."""
    cluster, host = step.cluster, step.agent()
    cluster.exempt_from_budget()
    execute(f"stop-tasks --config /etc/holdfast/agent.toml {hosts.kernel_flags(host)}", host=host)
    cluster.systemctl("stop", host)
    cluster.power_off(host)
    step.later(partial(cluster.power_on, host), partial(cluster.systemctl, "start", host))


@kind
def retire_agent(step):
    step.require_this_release()
    step.lock("machines")
    cluster, host = step.cluster, step.agent()
    agent, has_drained = cluster.agent_ids[host], False

    def empty():
        nonlocal has_drained
        if agent in [it["id"] for it in ask("agent list")]:
            # The refusal says to restore the volumes of a lost disk. `doctor` has those steps only
            # for an agent in service, so another drain would hide them.
            if has_drained and host in cluster.new_disks:
                own = (it for it in ask("volume list") if it["agent_id"] == agent)
                lost = [it["id"] for it in own if it["unavailable"] and not is_trashed(it)]
                require(not lost, f"{host} has lost {lost}")
            has_drained = True
            result = cluster.attempt(f"agent drain {agent} --move-all --yes --timeout 3s", timeout=5)
            # A reservation cannot move while one of its volumes is in the trash.
            for it in ask("volume list") if "volumes in the trash" in result.errors else []:
                is_old = it["agent_id"] == agent and is_trashed(it)
                if is_old and step.run.operator.is_dispensable(agent, it["id"]):
                    cluster.attempt(f"volume destroy {it['volume']} --yes")
            must(f"agent gone {agent} --if-empty --yes")

    def scrap():
        cluster.dead.add(agent)
        cluster.remove_host(host)

    step.later(*add_agent(cluster), empty, scrap)


@kind
def readdress_agent(step):
    cluster, old = step.cluster, step.agent()
    new = cluster.new_address()
    cluster.power_off(old)
    cluster.systemctl("stop", old)
    cluster.readdress(old, new)
    cluster.agent_ids[new] = cluster.agent_ids.pop(old)
    for group in cluster.new_disks, cluster.earlier_disks:
        group.update([new] * (old in group))
    step.locks.add(new)
    start = partial(cluster.systemctl, "start", new)
    back = partial(cluster.learn_agent_id, new)
    step.later(partial(cluster.power_on, new), partial(cluster.join, new), start, back)


@kind
def reinstall_host(step):
    """Only the data disk stays."""
    cluster, host = step.cluster, step.agent()
    cluster.power_off(host)
    cluster.systemctl("stop", host)
    cluster.replace_disk(host, WORK_DIR)
    shutil.rmtree(path(host, "/etc/holdfast"))
    path(host, "/etc/holdfast").mkdir()
    step.later(
        partial(cluster.power_on, host),
        partial(cluster.join_as_before, host),
        partial(cluster.systemctl, "enable --now", host),
        partial(cluster.learn_agent_id, host),
    )


@kind
def mark_gone_and_adopt(step):
    """The operator gives up too early, and the machine returns with its disks."""
    cluster, host = step.cluster, step.agent()
    authorities = must("ca export")
    cluster.power_off(host)
    step.attempt(f"agent gone {cluster.agent_ids[host]} --yes")
    early = [partial(cluster.power_on, host)] * step.rng.getrandbits(1)
    step.later(*early, *bring_back(cluster, host, authorities))


@kind
def recover_instance(step):
    """The operator recovers an instance whose machine then returns."""
    cluster, name = step.cluster, step.instance
    host = step.lock_agent(step.home(name))
    cluster.power_off(host)
    step.later(partial(require_confirmed_rollback, cluster), partial(cluster.power_on, host))
    # An operator's own command needs no timeout, unlike the advice.
    is_advised = step.number % 2
    until(partial(cluster.require_absence, host, is_lost=is_advised), TIMEOUT)
    # Only a machine that is off may be given up, and the instance may have left this one.
    if (name, host) not in [(it["name"], it["host"]) for it in instances()]:
        return
    recovery, replacement = ("recover", "--yes", ROLLBACK), ("replace", "--force --yes", WIPE)
    verb, flags, loss = recovery if step.rng.randrange(4) else replacement
    command = f"service {verb} {name} {flags}"
    if is_advised and (advised := advice.for_lost(verb, name)):
        command = advised
        cluster.old_advice.append(advised)
    step.attempt(command, [(name, loss)])
    step.linger(step.one_of(0, 5))


@kind
def lose_machine(step):
    step.lock("machines")
    cluster, host = step.cluster, step.agent()
    cluster.power_off(host)
    cluster.write_off(host)
    cluster.remove_host(host)
    step.later(*add_agent(cluster))


@kind
def write_off_and_repair(step):
    """A machine is repaired after the operator has restored its volumes elsewhere."""
    step.require_this_release()
    step.lock("machines")
    cluster, host = step.cluster, step.agent()
    agent, authorities = cluster.agent_ids[host], must("ca export")
    cluster.power_off(host)
    cluster.write_off(host)

    def require_replaced():
        require(agent not in [it["id"] for it in ask("agent list")], f"{agent} is not gone")
        usable = {owner_of(it["id"]) for it in ask("volume list") if not is_trashed(it)}
        missing = {it for it in OWNERS if it not in usable and not it[-1].isdigit()}
        require(not missing, f"{missing} are not restored")

    may_return = partial(require_confirmed_rollback, cluster)
    step.later(require_replaced, may_return, *bring_back(cluster, host, authorities))


@kind
def hang_machine(step):
    """Only the healer's power cycle cures it. If that is refused, the operator cycles it."""
    cluster, host = step.cluster, step.agent()
    cluster.hang(host)

    def require_lost():
        if host in cluster.hung:
            cluster.require_absence(host, is_lost=True)

    def cycle():
        if host in cluster.hung:
            cluster.cycle_power(host)

    # The first run only notes the absence.
    runs = [it for _ in range(2) for it in (partial(step.linger, 2), *cluster.timers.runs("healer"))]
    step.later(require_lost, *runs, cycle)


@kind
def pause_healing(step):
    if step.attempt("heal --pause 1h").is_refused:
        raise Skipped("healing cannot be paused")
    step.later(lambda: must("heal --resume"))
