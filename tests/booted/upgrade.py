"""The playbook `upgrade` takes a cluster from the last release to this one, under writes."""

import rolling
from hosts import SetupFailure
from rolling import IMPATIENT, ask, check_load, fails, refuses, starts
from site_common import changes, command, play, write_inventory

MASTERS, AGENTS, HOSTS = (1, 2, 3), (3, 4, 5), (1, 2, 3, 4, 5)


def tasks(site):
    """Identifies the processes of PostgreSQL and of the ledger."""
    return site.on(
        4, "ps -o pid,lstart,comm -p $(pgrep -ox postgres),$(pgrep -of '^sleep infinity')"
    )


def versions(site):
    return {n: site.on(n, "dpkg-query -W -f '${Version}' holdfast") for n in HOSTS}


def refuse_bad_input(site):
    refuses(site, HOSTS, "upgrade", "-e holdfast_package=/no/such.deb", naming=["/no/such.deb"])
    rolling.deploy(site, site.previous, [6], [6], name="other")
    write_inventory(site, MASTERS, (*AGENTS, 6))
    refuses(site, (*HOSTS, 6), "upgrade", naming=["10.0.0.6 belongs to another cluster"])
    site.power_off(6)
    refuses(site, HOSTS, "upgrade", naming=["10.0.0.6", "UNREACHABLE"])
    write_inventory(site, MASTERS, AGENTS)
    rolling.refuses_without_spare(site, HOSTS, "upgrade")


def stop_at_a_broken_master(site):
    rolling.lead_from(site, 1)
    old, before = versions(site), starts(site, "master", (1, 3))
    site.on(2, "cd /etc/holdfast; cp -p master.toml good; echo 'no-such-flag = 1' >>master.toml")
    fails(site, "upgrade", IMPATIENT, naming=["10.0.0.2"])
    assert [n for n, it in versions(site).items() if it != old[n]] == [2]
    assert starts(site, "master", (1, 3)) == before
    site.on(2, "cd /etc/holdfast; mv good master.toml")
    # The next run has all the work to do again.
    site.install(site.previous, 2)
    site.on(2, "systemctl start holdfast-master")
    site.control("holdfast server wait --spare")


def run(site):
    if site.previous is None:
        raise SetupFailure("this scenario needs --previous")
    rolling.start(site, site.previous, MASTERS, AGENTS)
    running = tasks(site)
    refuse_bad_input(site)
    stop_at_a_broken_master(site)
    rolling.lead_from(site, 1)
    check_load(site, "before the upgrade")

    before = starts(site, "master", MASTERS)
    # The first run ends once host 3 has a copy of the package. The second ends once host 1 has
    # installed it and given up the leadership, while its old master still runs.
    site.interrupt(command("upgrade"), "changed: [10.0.0.3]")
    site.interrupt(command("upgrade"), "changed: [10.0.0.1 -> localhost]")
    rolling.play_without_secrets(site, "upgrade")
    check_load(site, "upgrade")
    masters, agents = starts(site, "master", MASTERS), starts(site, "agent", AGENTS)
    assert max(before.values()) < masters[2] < masters[3] < masters[1] < min(agents.values())
    status = ask(site, "upgrade status")
    assert (status["finished"], status["older"], status["unknown"]) == (False, [], []), status

    assert changes(play(site, "upgrade")) == 0
    assert changes(play(site, "upgrade", "-e holdfast_finish=true")) == 1
    assert ask(site, "upgrade status")["finished"]
    refuses(site, HOSTS, "upgrade", f"-e holdfast_package={site.previous}", naming=["no upgrade"])
    assert (starts(site, "master", MASTERS), starts(site, "agent", AGENTS)) == (masters, agents)
    assert tasks(site) == running, "a task has restarted"
    check_load(site, "the finish")
    site.control("holdfast doctor --wait 60s")
