"""`site` changes a cluster under writes: settings, timers, a new agent and a reinstalled master.
Each change is killed halfway and repeated."""

import json

from hosts import ROOT, write
from site_common import (
    FLAGS,
    changes_nothing,
    form,
    is_well,
    kill_at,
    play,
    refuses,
    write_inventory,
)
from site_secrets import Watch

LOAD = f"{ROOT}/tests/booted/load.py"
HOSTS = (1, 2, 3, 4, 5)


def starts(site, kind, hosts):
    return [site.on(n, f"systemctl show -P InvocationID holdfast-{kind}") for n in hosts]


def ask(site, command):
    return json.loads(site.control(f"holdfast {command} -o json"))


def applies_settings(site):
    write_inventory(site, holdfast_master_flags={"offer-timeout": "soon"})
    refuses(site, HOSTS, "offer-timeout")

    masters, agents = starts(site, "master", (1, 2, 3)), starts(site, "agent", (4, 5))
    flags = {**FLAGS["holdfast_master_flags"], "offer-timeout": "7mins", "snapshot-keep": 5}
    write_inventory(site, holdfast_master_flags=flags)
    kill_at(site, "Note the processes that need a restart")
    play(site, "site")
    assert not set(masters) & set(starts(site, "master", (1, 2, 3)))
    assert agents == starts(site, "agent", (4, 5))
    for n in (1, 2, 3):
        assert "7mins" in site.on(n, "cat /etc/holdfast/master/last-start.json")

    masters = starts(site, "master", (1, 2, 3))
    write_inventory(site, holdfast_agent_flags={"gc-delay": "2days"})
    play(site, "site")
    assert not set(agents) & set(starts(site, "agent", (4, 5)))
    assert masters == starts(site, "master", (1, 2, 3))

    write_inventory(site, holdfast_agent_flags={"gc-delay": None})
    play(site, "site")
    values = {it["name"]: it["value"] for it in ask(site, "settings list")}
    assert values.get("gc-delay") is None and values["offer-timeout"] == "7mins", values
    changes_nothing(site, HOSTS)


def run_timers(site, timers):
    for n, variables in timers.items():
        for timer in variables["holdfast_timers"]:
            site.on(n, f"systemctl is-enabled holdfast-{timer}.timer")
            site.on(n, f"systemctl is-active holdfast-{timer}.timer")
            if timer == "drill":
                # The service itself would depose the leader.
                script = "holdfast context import /etc/holdfast/drill.toml"
                site.on(n, f"{script}; holdfast drill results --context drill")
            else:
                site.on(n, f"systemctl start holdfast-{timer}.service")


def grows_and_replaces(site, watch):
    """Returns the output of the runs, which use every kind of secret."""
    write(site.home / "power-cycle", "#!/bin/sh\nexit 1\n", 0o755)
    write(site.home / "power.conf", "password-of-a-controller\n", 0o600)
    backup = {"RESTIC_REPOSITORY": "/mnt/backups/ledger", "AWS_SECRET_ACCESS_KEY": "key of a store"}
    timers = {
        1: {"holdfast_timers": ["drill", "heal"]},
        2: {"holdfast_timers": ["heal", "volume-backup@ledger"]},
    }
    write_inventory(
        site,
        agents=(4, 5, 3),
        hosts=timers,
        holdfast_power_cycle="power-cycle",
        holdfast_power_conf="power.conf",
        holdfast_volume_backups={"ledger": backup},
    )
    arguments = f"-vvv --diff -e holdfast_program={watch.program}"
    output = kill_at(site, "Join the cluster", arguments)
    output += kill_at(site, "Copy the file of heal", arguments)
    output += play(site, "site", arguments)
    run_timers(site, timers)
    is_well(site, masters=3, agents=3)
    print(site.control(f"{LOAD} check load"), end="")

    site.reinstall(2)
    output += kill_at(site, "Start the new master", arguments)
    output += kill_at(site, "Wait until the new master votes", arguments)
    output += play(site, "site", arguments)
    servers = {it["advertise"]: it["id"] for it in ask(site, "server list")}
    assert len(servers) == 3 and servers["10.0.0.2:5050"] > 100, servers
    # Host 1 needs the healer's new secret, and host 2 the key of the earlier repository.
    run_timers(site, timers)
    is_well(site, masters=3, agents=3)
    changes_nothing(site, HOSTS)
    return output


def run(site):
    form(site)
    site.control(f"{LOAD} start load")
    tasks = {it["id"] for it in ask(site, "task list")}
    applies_settings(site)
    print(site.control(f"{LOAD} check load"), end="")

    with Watch(site) as watch:
        output = grows_and_replaces(site, watch)
    watch.check(output, HOSTS, given=["password-of-a-controller"], variables=["key of a store"])
    print(site.control(f"{LOAD} check load"), end="")

    site.boot(6)
    write_inventory(site, agents=(3, 4, 5, 6))
    play(site, "site")
    is_well(site, masters=3, agents=4)
    site.reinstall(6)
    refuses(site, (6,), "The cluster has an agent on 10.0.0.6, but 10.0.0.6 has lost its files")
    site.control("holdfast agent gone 10.0.0.6 --yes")
    play(site, "site")
    is_well(site, masters=3, agents=4)

    print(site.control(f"{LOAD} check load; {LOAD} stop load"), end="")
    assert len(tasks) == 2 and {it["id"] for it in ask(site, "task list")} == tasks
