"""The playbook `retire` removes two hosts that are masters and agents, and gives up no data."""

import rolling
from hosts import wait_for
from rolling import ask, check_load, fails, refuses
from site_common import changes, command, play, write_inventory

HOSTS, AGENTS = (1, 2, 3, 4, 5), (3, 4, 5)
# A volume that belongs to no service and no file, in a reservation without labels.
ARCHIVE = "/var/lib/holdfast/agent/volumes/roles/archive/papers"


def archive(site):
    volumes = ask(site, "volume list")
    return next(it for it in volumes if it["id"] == "papers" and not it["restorable_for"])


def refuse_bad_input(site):
    refuses(site, HOSTS, "retire", naming=["no host in the group holdfast_retired"])
    rolling.deploy(site, site.package, [6], [6], name="other")
    write_inventory(site, HOSTS, AGENTS, retired=[6])
    refuses(site, (*HOSTS, 6), "retire", naming=["10.0.0.6 belongs to another cluster"])
    site.power_off(6)
    write_inventory(site, HOSTS, AGENTS, retired=[5])
    refuses(site, HOSTS, "retire", naming=["left with 4 of its masters"])
    mistyped = {5: {"holdfast_address": "10.0.0.55"}}
    write_inventory(site, HOSTS, AGENTS, retired=[5], hosts=mistyped)
    refuses(site, HOSTS, "retire", naming=["no master at 10.0.0.55"])
    write_inventory(site, HOSTS, AGENTS, retired=[2, 3, 4, 5])
    fails(site, "retire", "-e holdfast_allow_outage=true", naming=["no other active agent"])
    assert len(ask(site, "server list")) == len(HOSTS)
    assert {it["activation"] for it in ask(site, "agent list")} == {"ACTIVE"}
    write_inventory(site, HOSTS, AGENTS, retired=[4, 5])
    rolling.refuses_without_spare(site, HOSTS, "retire")


def stop_at_a_volume_that_cannot_move(site):
    site.on(5, f"mv {ARCHIVE} /var/lib/holdfast/papers")
    wait_for("the loss of the directory", lambda: archive(site)["unavailable"])
    fails(site, "retire", naming=["archive/papers"])
    assert "10.0.0.5" in [it["hostname"] for it in ask(site, "agent list")]
    assert len(ask(site, "server list")) == len(HOSTS)
    site.on(5, f"mv /var/lib/holdfast/papers {ARCHIVE}")
    wait_for("the return of the directory", lambda: not archive(site)["unavailable"])


def run(site):
    rolling.start(site, site.package, HOSTS, AGENTS)
    site.control(
        "holdfast volume create papers --agent 10.0.0.5 --role archive --size 64 --path data"
        " --reserve --wait"
    )
    site.on(5, f"echo kept >{ARCHIVE}/letter")
    refuse_bad_input(site)
    rolling.lead_from(site, 4)
    check_load(site, "before the retirement")

    # The masters go on with a drain whose command was killed.
    site.control(
        f"""setsid {command("retire")} >retire.log 2>&1 &
        until holdfast move list -o json | grep -q '"from"'; do kill -0 $!; sleep 0.2; done
        kill -KILL -- -$!"""
    )
    stop_at_a_volume_that_cannot_move(site)
    site.interrupt(command("retire"), "Look for the package]")
    rolling.play_without_secrets(site, "retire")
    check_load(site, "retire")

    assert [it["id"] for it in ask(site, "server list")] == [1, 2, 3]
    assert [it["hostname"] for it in ask(site, "agent list")] == ["10.0.0.3"]
    assert site.on(3, f"cat {ARCHIVE}/letter") == "kept\n"
    for n in (4, 5):
        site.on(n, "[ ! -e /usr/bin/holdfast ] && ! pgrep -ax 'holdfast|postgres'")
    assert changes(play(site, "retire")) == 0
    write_inventory(site, (1, 2, 3), AGENTS)
    fails(site, "site", naming=["The agent of 10.0.0.4 was marked gone"])
    site.control("holdfast doctor --wait 60s")
