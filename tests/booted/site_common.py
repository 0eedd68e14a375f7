"""Runs the Ansible collection's playbooks on the control machine, as the manual says."""

import json
import re

from hosts import ROOT, Failure

FLAGS = {
    "holdfast_master_flags": {"snapshot-dir": "/mnt/master-backups"},
    "holdfast_agent_flags": {"backup-dirs": "/mnt/backups"},
}


def install_collection(site):
    site.control(f"ansible-galaxy collection install --force {ROOT}/packaging/ansible")


def write_inventory(site, masters=(1, 2, 3), agents=(4, 5), retired=(), hosts=None, **variables):
    """Writes `inventory.yml`. `hosts` has the variables of single hosts, by their numbers."""
    groups = {"holdfast_masters": masters, "holdfast_agents": agents, "holdfast_retired": retired}
    inventory = {
        name: {"hosts": {f"10.0.0.{n}": (hosts or {}).get(n) for n in members}}
        for name, members in groups.items()
    }
    inventory["all"] = {"vars": {"holdfast_package": str(site.package), **FLAGS, **variables}}
    (site.home / "inventory.yml").write_text(json.dumps(inventory, indent=2))


def command(playbook, *arguments):
    return " ".join([f"ansible-playbook -i inventory.yml holdfast.cluster.{playbook}", *arguments])


def play(site, playbook, *arguments):
    """Runs a playbook that must succeed, and returns its output."""
    return site.control(command(playbook, *arguments) + " 2>&1")


def changes(output):
    """Counts the tasks that a playbook reports as changed."""
    counts = re.findall(r"^\S+ +: ok=\d+ +changed=(\d+)", output, re.MULTILINE)
    if not counts:
        raise Failure(f"the playbook has printed no summary:\n{output[-2000:]}")
    return sum(map(int, counts))


def form(site, masters=(1, 2, 3), agents=(4, 5)):
    """Boots empty hosts, and makes them a cluster."""
    site.boot(*sorted({*masters, *agents}))
    install_collection(site)
    write_inventory(site, masters, agents)
    return play(site, "site")


def snapshot(site, hosts):
    """Describes what a playbook could change: the package, the files, the processes and the keys."""
    script = """
    dpkg-query --show holdfast 2>&1 || true
    [ ! -d /etc/holdfast ] || find /etc/holdfast -type f -exec sha256sum {} + | sort
    systemctl show -p InvocationID -p UnitFileState holdfast-master holdfast-agent
    """
    kept = site.home.glob(".local/share/holdfast/*/**/*")
    files = {it: it.read_bytes() for it in kept if it.is_file()}
    return [site.on(n, script) for n in hosts], files


def refuses(site, hosts, reason, *arguments):
    """Runs `site`, which must fail with `reason` and leave `hosts` as they are."""
    before = snapshot(site, hosts)
    done = site.try_control(command("site", *arguments) + " 2>&1")
    assert done.returncode != 0 and reason in done.stdout, done.stdout[-3000:]
    assert snapshot(site, hosts) == before, done.stdout[-3000:]
    print(f"refused: {reason}")


def changes_nothing(site, hosts):
    before = snapshot(site, hosts)
    output = play(site, "site")
    assert changes(output) == 0, output
    assert snapshot(site, hosts) == before
    print("a second run changes nothing, and restarts nothing")


def kill_at(site, task, *arguments):
    """Runs `site`, and kills it as soon as it announces a task. Returns the output so far."""
    return site.interrupt(command("site", *arguments), f" : {task}")


def is_well(site, masters, agents):
    report = site.control("holdfast doctor --wait 2mins")
    assert f"all is well (masters: {masters}, agents: {agents})" in report, report
