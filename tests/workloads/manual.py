"""Runs the manual's commands as written on the hosts of `installed.py`, and stands in for systemd."""

import os
import re
import subprocess

import hosts
import installed
from hosts import Failed, query, require, until
from installed import ROOT, run

# The manual's hosts, in the test's network.
FIRST_MASTERS = ["192.0.2.1", "192.0.2.2", "192.0.2.3"]
FIRST_AGENTS = ["192.0.2.4", "192.0.2.5"]


def blocks(section: str) -> list[str]:
    """Returns the code blocks of `PAGE#Heading`."""
    page, heading = section.split("#")
    text = (ROOT / "docs" / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    text = text.replace("\\\n", "").replace("10.0.0.", "192.0.2.")
    return re.findall(r"```\w+\n(.*?)```", text, re.DOTALL)


def enter(folder: str) -> None:
    os.chdir(folder)
    hosts.shell("mkdir -p -m 1777 tmp")
    for name in [it for it in os.environ if it.startswith("HOLDFAST_")]:
        del os.environ[name]
    os.environ.update(
        PATH=f"/usr/local/bin:{os.environ['PATH']}",
        XDG_CONFIG_HOME=f"{folder}/config",
        XDG_CACHE_HOME=f"{folder}/cache",
        # A script that is killed leaves its files there.
        TMPDIR=f"{folder}/tmp",
    )


class Manual:
    def __init__(self) -> None:
        installed.prepare()
        # The commands that `follow` has run, once for each host.
        self.typed: list[str] = []
        self.masters, self.agents = list(FIRST_MASTERS), list(FIRST_AGENTS)
        self.shared: list[tuple[str, str, str]] = []
        self.units: dict[tuple[str, str], subprocess.Popen[bytes]] = {}
        # The command, such as `taskset`, through which a host starts its units.
        self.wrappers: dict[str, str] = {}

    def follow(self, script: str, host: str = "") -> None:
        """Runs each line where its comment says. `host` is the one that the text is about."""
        printed = ""
        for line in filter(None, script.splitlines()):
            command, _, place = line.replace("TOKEN", printed.strip()).partition(" # on ")
            groups = {"each master": self.masters, "each agent": self.agents}
            targets = groups.get(place.split(",")[0], [host])
            self.typed += [line.partition(" # ")[0].strip()] * len(targets)
            if command.startswith("holdfast doctor"):
                until(self.require_health)
            elif place in ("", "your machine") and not command.startswith("systemctl"):
                printed = run(None, command)
            else:
                for it in targets:
                    self.run_on(it, command)

    def run_on(self, host: str, command: str) -> None:
        match command.split():
            case ["systemctl", "enable", "--now", "holdfast-drill.timer" as name]:
                require(installed.unit(name).exists(), f"{name} is missing")
            case ["systemctl", "start", "holdfast-drill.service"]:
                drill = installed.start(host, installed.unit("holdfast-drill.service"))
                require(drill.wait(hosts.DEADLINE) == 0, "the timer's service has failed")
            case ["systemctl", "enable", "--now", name] | ["systemctl", "start", name]:
                # The agents share one kernel.
                own = hosts.kernel_flags(host) if "agent" in name else ""
                unit = installed.unit(f"{name}.service")
                self.units[host, name] = installed.start(host, unit, own, self.wrappers.get(host, ""))
            case ["systemctl", "stop", name] | ["systemctl", "disable", "--now", name]:
                self.units[host, name].terminate()
                self.units[host, name].wait(hosts.DEADLINE)
            case ["systemctl", "restart", name]:
                self.run_on(host, f"systemctl stop {name}")
                self.run_on(host, f"systemctl start {name}")
            case ["systemctl", *_]:
                raise Failed(f"the test has no stand-in for: {command}")
            case _:
                run(host, command)

    def require_health(self) -> None:
        report = run(None, "holdfast doctor 2>&1 || true")
        if f"all is well (masters: {len(self.masters)}, agents: {len(self.agents)})" in report:
            return
        # On a busy machine, a loop device is slow even in memory.
        faults = re.findall(r"^(?:error|warn\w*): +(.*)", report, re.MULTILINE)
        require(faults and all(it.startswith("at p99, an fsync") for it in faults), report)
        self.require_voters()
        require(len(query("agent list")) == len(self.agents), "agents are missing")
        print("doctor reports only:", "; ".join(faults))

    def require_voters(self) -> None:
        found = {it.get("advertise"): it["role"] for it in query("server list")}
        require(found == {f"{host}:5050": "voter" for host in self.masters}, found)

    def deploy(self, init_flags: str = "") -> None:
        script = "".join(blocks("operate/deploy.md#Start the cluster"))
        for listed, wanted in (FIRST_MASTERS, self.masters), (FIRST_AGENTS, self.agents):
            script = script.replace(",".join(listed), ",".join(wanted))
        script = script.replace("init ", f"init {init_flags} ", 1)
        self.shared = re.findall(r"--(master|agent)-flag ([\w-]+)=(\S+)", script)
        self.follow(script)
