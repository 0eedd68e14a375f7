"""What the scenarios of the rolling playbooks share: a cluster made by hand, and its load."""

import json
import os
import shutil

from hosts import ROOT, wait_for
from site_common import command, install_collection, play, write_inventory

# For runs in which a wait must fail. All other waits of such a run end long before.
IMPATIENT = "-e holdfast_timeout=45"


def ask(site, arguments):
    return json.loads(site.control(f"holdfast {arguments} -o json"))


def copy_and_start(site, cluster, n, kinds):
    source = site.home / cluster / f"hosts/10.0.0.{n}"
    shutil.copytree(source, site.directory / f"{n}/disk/.files")
    site.on(n, "cd /var/lib/holdfast; cp -a .files/* /etc/holdfast/; rm -r .files")
    if "master" in kinds:
        site.on(n, "chown -R holdfast: /etc/holdfast/master*")
    site.on(n, "systemctl enable --now " + " ".join(f"holdfast-{it}" for it in kinds))


def deploy(site, package, masters, agents, name="production"):
    """Follows the manual's steps by hand, with the command line of `package`."""
    hosts = sorted({*masters, *agents})
    site.boot(*hosts)
    site.install(package, *hosts)
    site.install_command_line(package)
    groups = {"master": masters, "agent": agents}
    lists = [f"--{kind}s " + ",".join(f"10.0.0.{n}" for n in it) for kind, it in groups.items()]
    site.control(f"holdfast init {' '.join(lists)} --out {name}")
    for n in hosts:
        copy_and_start(site, name, n, [kind for kind, it in groups.items() if n in it])
    site.control(f"holdfast context import {name}/clients/context.toml")
    doctor = f"holdfast --context {name} doctor"
    wait_for(
        f"the cluster {name}", lambda: f"agents: {len(agents)})" in site.try_control(doctor).stdout
    )
    site.install_command_line(site.package)


def start(site, package, masters, agents):
    """Deploys the cluster `production`, whose databases run on the last but one agent."""
    deploy(site, package, masters, agents)
    site.control("holdfast context use production")
    others = [n for n in agents if n != agents[-2]]
    site.control("; ".join(f"holdfast agent deactivate 10.0.0.{n}" for n in others))
    load(site, "start")
    site.control("; ".join(f"holdfast agent reactivate 10.0.0.{n}" for n in others))
    install_collection(site)
    write_inventory(site, masters, agents)


def load(site, action):
    return site.control(f"{ROOT}/tests/booted/load.py {action} load")


def check_load(site, period):
    """Verifies that no acknowledged write is lost, and reports the pauses since the last check."""
    report = "; ".join(load(site, "check").splitlines())
    print(f"{period} (load average {os.getloadavg()[0]:.1f}): {report}")


def leader(site):
    return int(ask(site, "server wait")["leader"].rpartition(".")[2])


def lead_from(site, n):
    """Moves the leadership, so that the right order differs from the inventory's."""
    if leader(site) != n:
        site.control(f"holdfast server transfer-leader {n}")


def starts(site, kind, hosts):
    """Tells when the process of each host has started, on a clock that all hosts share."""
    show = f"systemctl show --value -p ExecMainStartTimestampMonotonic holdfast-{kind}"
    return {n: int(site.on(n, show)) for n in hosts}


def footprint(site, hosts):
    """Returns what a playbook could change: packages, processes, members and agents' states."""
    script = """dpkg-query -W -f '${Status} ${Version}' holdfast
        systemctl show -p InvocationID -p UnitFileState holdfast-master holdfast-agent"""
    return (
        {n: site.on(n, script) for n in hosts},
        [it["id"] for it in ask(site, "server list")],
        {it["id"]: it["activation"] for it in ask(site, "agent list")},
    )


def fails(site, playbook, *arguments, naming):
    done = site.try_control(command(playbook, *arguments) + " 2>&1")
    assert done.returncode != 0, f"{playbook} has succeeded:\n{done.stdout[-3000:]}"
    errors = "\n".join(it for it in done.stdout.splitlines() if it.startswith(("fatal", "failed")))
    for text in naming:
        assert text in errors, f"{playbook} does not name {text!r}:\n{done.stdout[-3000:]}"


def refuses(site, hosts, playbook, *arguments, naming):
    before = footprint(site, hosts)
    fails(site, playbook, *arguments, naming=naming)
    assert footprint(site, hosts) == before, f"{playbook} has changed something before its refusal"
    print(f"{playbook} refuses, and names: {', '.join(naming)}")


def refuses_without_spare(site, hosts, playbook):
    n = min({1, 2} - {leader(site)})
    site.on(n, "systemctl stop holdfast-master")
    refuses(site, hosts, playbook, "-e holdfast_timeout=15", naming=[f"10.0.0.{n}"])
    site.on(n, "systemctl start holdfast-master")
    site.control("holdfast server wait --spare")


def play_without_secrets(site, playbook, *arguments):
    """Runs a playbook with -vvv, which also prints the arguments of each process that it starts."""
    output = play(site, playbook, "-vvv", *arguments)
    operator = json.loads((site.home / "production/clients/operator.json").read_text())
    for secret in (operator["secret"], "PRIVATE KEY"):
        assert secret not in output, f"{playbook} -vvv prints a secret"
    return output
