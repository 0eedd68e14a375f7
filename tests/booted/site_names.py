"""`site`, installed from git, forms a cluster of one host that has a DNS name and runs both
processes. It then adds two masters, and replaces one that has kept its files but lost its data."""

import json

from hosts import ROOT, write
from site_common import changes, command

NAMES = "127.0.0.1 localhost\n" + "".join(f"10.0.0.{n} db{n}.test\n" for n in (1, 2, 3))
# Each script on the control machine has a mount namespace of its own.
RESOLVE = "mount --bind names /etc/hosts; "


def deploy(site, masters):
    """Runs `site`, and returns its number of changes and the masters' ids."""
    hosts = {f"alias{n}": {"ansible_host": f"db{n}.test"} for n in masters}
    inventory = {
        "holdfast_masters": {"hosts": hosts},
        "holdfast_agents": {"hosts": {"alias1": None}},
        "all": {"vars": {"holdfast_package": str(site.package), "holdfast_context": "lab"}},
    }
    write(site.home / "inventory.yml", json.dumps(inventory))
    output = site.control(f"{RESOLVE}{command('site')} 2>&1")
    agents = json.loads(site.control(f"{RESOLVE}holdfast agent list -o json"))
    assert [it["hostname"] for it in agents] == ["db1.test"], agents
    servers = json.loads(site.control(f"{RESOLVE}holdfast server list -o json"))
    return changes(output), {it["advertise"]: it["id"] for it in servers if it["role"] == "voter"}


def run(site):
    site.boot(1, 2, 3)
    write(site.home / "names", NAMES)
    for n in (1, 2, 3):
        site.on(n, "cat >/etc/hosts", stdin=NAMES)
    site.control(
        f"mkdir -p source/packaging; cp -r {ROOT}/packaging/ansible source/packaging; cd source\n"
        "git init -q; git add .; git -c user.name=test -c user.email=test@localhost commit -qm test\n"
        'ansible-galaxy collection install "git+file://$PWD#/packaging/ansible"'
    )
    assert deploy(site, [1])[1] == {"db1.test:5050": 1}
    grown = {"db1.test:5050": 1, "db2.test:5050": 101, "db3.test:5050": 102}
    assert deploy(site, [1, 2, 3])[1] == grown

    site.on(1, "systemctl stop holdfast-master; rm -r /var/lib/holdfast/master")
    replaced = {**grown, "db1.test:5050": 103}
    assert deploy(site, [1, 2, 3])[1] == replaced
    assert deploy(site, [1, 2, 3]) == (0, replaced)
