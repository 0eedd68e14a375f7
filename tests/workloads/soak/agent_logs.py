"""The operator's response to an agent that does not start. Its log says what to do."""

import re
import shutil
from pathlib import Path

import hosts
import installed
from cluster import agent_states
from commands import log
from data import owner_of
from journal import ROLLBACK
from machines import AGENT, DATA_DIR, WORK_DIR, path


def follow(cluster):
    for host in (it for it in cluster.agents if (it, AGENT) in cluster.enabled):
        # The operator knows that no disk is a clone, and which disks are swapped.
        if host in cluster.off or any(host in it.locks and "swap" in it.name for it in cluster.jobs):
            continue
        text = Path(f"{host}-{AGENT}.log").read_text(errors="replace")
        last_start, last_line = text.rpartition("agent starts")[2], text.strip().rpartition("\n")[2]
        if cluster.is_running(host, AGENT):
            if "registered" in last_start or knows_a_master(cluster, host):
                continue
            # Masters at new addresses reach only the agents that have their checkpoint and address.
            is_rebuilding = re.search("asking the masters|rebuilding the", last_start)
            if is_rebuilding or host not in agent_states():
                cluster.join_as_before(host) if is_rebuilding else cluster.join(host)
                cluster.systemctl("restart", host)
        elif "these masters have no record of it" in last_line:
            start_as_new_agent(cluster, host)
        elif "--rebuild-checkpoint" in last_line:
            if found := re.search(r"newest data: (.*); move them aside", last_line):
                for folder in found[1].split(", "):
                    move_aside(cluster, host, path(host, folder))
            log(f"  {host}: holdfast agent --rebuild-checkpoint")
            flags = f"{hosts.kernel_flags(host)} --rebuild-checkpoint"
            cluster.units[host, AGENT] = installed.start(host, installed.unit(f"{AGENT}.service"), flags)


def knows_a_master(cluster, host):
    files = [path(host, "/etc/holdfast/agent.toml"), *path(host, "/var/lib").glob("**/known-masters")]
    known = "".join(it.read_text() for it in files)
    return any(f"{it}:" in known for it in cluster.masters)


def start_as_new_agent(cluster, host):
    """Follows the runbook for an agent that is newer than the masters' backup."""
    cluster.power_off(host)
    cluster.systemctl("stop", host)
    for folder in path(host, DATA_DIR).glob("volumes/roles/*/*"):
        move_aside(cluster, host, folder)
    cluster.replace_disk(host, WORK_DIR)
    cluster.power_on(host)
    cluster.systemctl("start", host)


def move_aside(cluster, host, folder):
    """The test copies no rows back, so it counts them as lost with the masters' newer state."""
    if folder.exists():
        log(f"  {host}: {folder.name} is moved aside")
        if folder.name in cluster.data.holders(host):
            cluster.data.consent(owner_of(folder.name), ROLLBACK)
        shutil.rmtree(folder)
