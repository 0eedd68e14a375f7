"""`site` refuses bad input, and forms a cluster from the manual's inventory although it is killed
several times. Its second run changes nothing, and no secret shows."""

import re

from hosts import ROOT
from site_common import (
    changes_nothing,
    install_collection,
    is_well,
    kill_at,
    play,
    refuses,
    write_inventory,
)
from site_secrets import Watch

HOSTS = (1, 2, 3, 4, 5)


def refuses_bad_input(site):
    for reason, inventory in [
        ("no host in the group holdfast_masters", {"masters": ()}),
        ("even number of hosts (10.0.0.1, 10.0.0.2)", {"masters": (1, 2)}),
        ("'/missing.deb', which is not a file", {"holdfast_package": "/missing.deb"}),
        ("not a Debian format archive", {"holdfast_package": f"{ROOT}/README.md"}),
        ("gc-dealy", {"holdfast_agent_flags": {"gc-dealy": "1days"}}),
        ("Expected a list with drill, heal", {"hosts": {1: {"holdfast_timers": ["dril"]}}}),
    ]:
        write_inventory(site, **inventory)
        refuses(site, HOSTS, reason)

    write_inventory(site)
    refuses(site, HOSTS, "does not support --check", "--check")
    refuses(site, HOSTS, "outside --limit: 10.0.0.5", "--limit '!10.0.0.5'")
    site.power_off(5)
    refuses(site, HOSTS[:-1], "10.0.0.5]: UNREACHABLE")
    site.boot(5)
    site.on(5, "mkdir -p /var/lib/holdfast/agent/volumes")
    refuses(site, HOSTS, "10.0.0.5 has the agent of a cluster, but there is no context")
    site.on(5, "rm -r /var/lib/holdfast/agent")


def use_the_manuals_inventory(site):
    page = (ROOT / "docs/operate/deploy.md").read_text()
    inventory = re.search(r"```yaml\n(.*?)```", page, re.DOTALL)[1]
    assert len(inventory.splitlines()) <= 15
    (site.home / "inventory.yml").write_text(inventory)
    (site.home / re.search(r"holdfast_package: (.*)", inventory)[1]).symlink_to(site.package)


def refuses_another_cluster(site):
    site.install(site.package, 6)
    site.control("holdfast init --masters 10.0.0.6 --agents 10.0.0.6 --out other")
    site.control("tar -cC other/hosts/10.0.0.6 . | ssh 10.0.0.6 sudo tar -xC /etc/holdfast")
    write_inventory(site, agents=(4, 5, 6))
    refuses(site, (*HOSTS, 6), "10.0.0.6 has the agent of another cluster than 'production'")

    # Neither a wrong context nor the loss of all masters leads to a second cluster.
    write_inventory(site, holdfast_context="staging")
    refuses(site, HOSTS, "10.0.0.1 has the master of a cluster, but there is no context 'staging'")
    site.reinstall(1, 2, 3)
    write_inventory(site)
    refuses(site, (1, 2, 3), "The context 'production' exists, but no master has data")


def run(site):
    site.boot(*HOSTS)
    install_collection(site)
    refuses_bad_input(site)

    use_the_manuals_inventory(site)
    with Watch(site) as watch:
        arguments, output = f"-vvv --diff -e holdfast_program={watch.program}", ""
        for task in [
            "Save the operator's context",
            "Delete the package's copy",
            "Start the masters",
            "Delete the files of the formation",
            "Start the agents",
        ]:
            output += kill_at(site, task, arguments)
        output += play(site, "site", arguments)
    is_well(site, masters=3, agents=2)
    watch.check(output, HOSTS)
    changes_nothing(site, HOSTS)

    directory = site.home / ".local/share/holdfast/production"
    assert sorted(it.name for it in directory.iterdir()) == ["cluster.keys", "prometheus"]
    site.control("holdfast snapshot save backup")
    assert "would work" in site.control(f"holdfast drill restore backup --keys {directory}/*.keys")

    site.boot(6)
    refuses_another_cluster(site)
