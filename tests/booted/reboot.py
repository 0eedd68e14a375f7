"""The playbook `reboot` takes all hosts in turn, and loses no write."""

import rolling
from rolling import IMPATIENT, ask, check_load, fails, refuses, starts
from site_common import command, write_inventory

MASTERS, AGENTS, HOSTS = (1, 2, 3), (3, 4, 5), (1, 2, 3, 4, 5)


def boots(site):
    return {n: site.on(n, "cat /proc/sys/kernel/random/boot_id") for n in HOSTS}


def inactive(site):
    return [it["hostname"] for it in ask(site, "agent list") if it["activation"] != "ACTIVE"]


def refuse_bad_input(site):
    rolling.deploy(site, site.package, [6], [6], name="other")
    write_inventory(site, MASTERS, (*AGENTS, 6))
    refuses(site, (*HOSTS, 6), "reboot", naming=["10.0.0.6 belongs to another cluster"])
    site.power_off(6)
    write_inventory(site, MASTERS, (4, 5))
    refuses(site, HOSTS, "reboot", naming=["10.0.0.3 is not in holdfast_agents"])
    write_inventory(site, MASTERS, AGENTS)
    site.control("holdfast agent deactivate 10.0.0.5")
    site.on(5, "touch /var/lib/holdfast/drained-for-reboot")
    refuses(site, HOSTS, "reboot", naming=["10.0.0.5 is DEACTIVATED"])
    site.on(5, "rm /var/lib/holdfast/drained-for-reboot")
    site.control("holdfast agent reactivate 10.0.0.5")
    rolling.refuses_without_spare(site, HOSTS, "reboot")


def stop_at_a_master_that_stays_away(site):
    rolling.lead_from(site, 1)
    before = boots(site)
    site.on(2, "systemctl disable holdfast-master")
    fails(site, "reboot", IMPATIENT, naming=["10.0.0.2"])
    assert [n for n, it in boots(site).items() if it != before[n]] == [2]
    site.on(2, "systemctl enable --now holdfast-master")
    site.control("holdfast server wait --spare")


def run(site):
    rolling.start(site, site.package, MASTERS, AGENTS)
    refuse_bad_input(site)
    stop_at_a_master_that_stays_away(site)
    check_load(site, "before the reboots")

    # The first change on the control machine for host 4 is the drain, which stops the databases.
    site.interrupt(command("reboot"), "changed: [10.0.0.4 -> localhost]")
    assert inactive(site) == ["10.0.0.4"]
    rolling.lead_from(site, 1)
    before = boots(site)
    rolling.play_without_secrets(site, "reboot")
    check_load(site, "reboot")
    assert all(it != before[n] for n, it in boots(site).items())
    started = starts(site, "agent", AGENTS) | starts(site, "master", MASTERS)
    assert sorted(started, key=started.get) == [4, 2, 3, 1, 5], started
    assert inactive(site) == []
    log = site.control("holdfast task logs postgres-0 --both 2>&1")
    assert "database system was shut down at" in log and "not properly shut down" not in log, log
    site.control("holdfast doctor --wait 60s")
