"""Takes the host of `owners.py` through maintenance, a reinstallation, other hardware and a return
after `agent gone`. Every owner must keep its data, and `doctor` must describe each state.
"""

import json
import os
import sys
import time
from pathlib import Path
from typing import Any

import hosts
import installed
from deployment import run_steps
from hosts import holdfast, query, require, until
from installed import run
from manual import blocks, enter
from owners import PATH_DISK, TIMEOUT, WORK_DIR, SharedHost, findings

Json = dict[str, Any]
WORDS = {"planned": "maintenance", "lost": "lost"}


def report(*words: str) -> list[Json]:
    """Waits for a finding with all these words, and returns the steps of all findings."""

    def look() -> list[Json]:
        found = findings()
        texts = [f"{it['kind']}: {it['what']} -> {it['advice']}" for it in found]
        require(any(all(word in it for word in words) for it in texts), f"no {words} in {texts}")
        print(*(f"  {it}" for it in texts), "", sep="\n")
        return [step for it in found for step in it["steps"]]

    return list(until(look))


def require_harmless(steps: list[Json]) -> None:
    harmful = [it for it in steps if it["gives_up_data"] or it["loses"] != "nothing"]
    require(not harmful, f"doctor advises {harmful}")


class Absences(SharedHost):
    def agent(self) -> Json:
        found = [it for it in query("agent list") if it["hostname"] == self.host]
        require([it["id"] for it in found] == [self.agent_id], f"the host has the agents {found}")
        return dict(found[0])

    def require_volumes(self, absence: str | None) -> None:
        listed = query("volume list")
        found = sorted((it["id"], it["agent_id"], hosts.absence(it)) for it in listed)
        require(found == sorted((it.volume, self.agent_id, absence) for it in self.owners), found)

    def await_absence(self, kind: str) -> list[Json]:
        """The lists, `status` and `doctor` must agree. Returns the advised steps."""
        until(lambda: require(hosts.absence(self.agent()) == kind, self.agent()))
        self.require_volumes(kind)
        require(" ready" not in holdfast("volume list"), "an absent volume is called ready")
        absences = [(it["hostname"], it["kind"]) for it in query("status")["absences"]]
        require(absences == [(self.host, kind)], f"status has {absences}")
        return report(self.host, WORDS[kind])

    def check_return(self) -> None:
        until(lambda: require(not hosts.absence(self.agent()), self.agent()))
        self.check_owners()
        self.require_volumes(None)

    def restart_agent(self) -> None:
        task = self.ledger.latest().id
        self.run_on(self.host, "systemctl stop holdfast-agent")
        steps = report(self.host)
        # On a slow machine, the timeout may have passed before the report.
        if hosts.absence(self.agent()) != "lost":
            require(hosts.absence(self.agent()), "the stopped agent is not absent")
            require_harmless(steps)
        self.run_on(self.host, "systemctl start holdfast-agent")
        self.check_return()
        require(self.ledger.latest().id == task, "the framework's task has restarted")

    def patch(self) -> None:
        start = {"start": {"nanoseconds": time.time_ns()}}
        window = {"machine_ids": [{"hostname": self.host}], "unavailability": start}
        Path("schedule.json").write_text(json.dumps({"windows": [window]}))
        holdfast("maintenance set -f schedule.json")
        holdfast(f"maintenance start {self.host} --yes")
        require_harmless(self.await_absence("planned"))
        until(lambda: require(not self.ledger.latest().exists(), "the task still runs"))
        self.power_off()
        # An unplanned absence of this length would count as a loss.
        time.sleep(TIMEOUT + 5)
        require_harmless(self.await_absence("planned"))
        report("maintenance stop")
        holdfast(f"maintenance stop {self.host} --yes")
        self.power_on()
        self.check_return()

    def reinstall(self) -> None:
        self.power_off()
        self.erase_system_disk()
        hosts.plug(self.host)
        script = blocks("operate/hosts.md#Add an agent")[0]
        self.follow(script.replace("create", f"create --agent {self.agent_id}"), self.host)
        self.check_return()

    def change_hardware(self) -> None:
        """One CPU is enough for the owners, but not for another reservation."""
        before = self.agent()["resources"]
        require(before["cpus"] > 1, "this step needs two CPUs")
        extra = f"--agent {self.host} --role extra --resources cpus:1 --wait"
        holdfast(f"reservation create {extra}")
        self.power_off()
        image = installed.copy_disk(self.host, at=self.disk)
        hosts.shell(f"truncate -s +16G {image}; e2fsck -fp {image} || [ $? = 1 ]")
        hosts.shell(f"resize2fs {image}")
        installed.mount_disk(self.host, image, at=self.disk)
        if self.disk == PATH_DISK:
            self.disk_sizes[self.host] *= 2
            self.declare_disk(self.host)
        self.wrappers[self.host] = f"taskset -c {min(os.sched_getaffinity(0))}"
        self.power_on()
        require_harmless(report("shortfall", self.host, "cpus"))
        self.postgres.check()
        self.ledger.check()
        holdfast(f"reservation delete {extra} --yes")
        self.check_return()
        require(self.agent()["resources"]["disk"] > before["disk"], self.agent())
        # The listed total includes the shortfall until the agent's next start.
        self.run_on(self.host, "systemctl restart holdfast-agent")
        until(lambda: require(self.agent().get("resources", {}).get("cpus") == 1, self.agent()))

    def mark_gone(self) -> None:
        self.power_off()
        steps = {it["action"]["type"]: it for it in self.await_absence("lost")}
        report(self.host, self.declared.volume, self.ledger.volume)
        # PostgreSQL has a backup, and the other two volumes have no second copy.
        require("recover" in steps and not {"replace", "mark_gone"} & set(steps), steps)
        recovery = steps["recover"]
        require(recovery["loses"] == "writes" and recovery["needs_machine_off"], recovery)
        printed = run(None, f"holdfast agent gone {self.host} --yes 2>&1")
        require(all(it.volume in printed for it in self.owners), f"a volume is unnamed: {printed}")
        report("postgres-0")
        require(not query("volume list"), "an owner got an empty volume")

    def bring_back(self) -> None:
        self.power_on()
        report("agent_returned", "agent adopt", *(it.volume for it in self.owners))
        require(not query("volume list"), "volumes have returned without an operator")
        holdfast(f"agent adopt {self.agent_id} --yes")
        self.run_on(self.host, "systemctl restart holdfast-agent")
        self.check_return()


def main(folder: str, layout: str = "path-disk", *names: str) -> None:
    disks = {"path-disk": PATH_DISK, "work-dir": WORK_DIR}
    require(layout in disks, f"expected {' or '.join(disks)}, not {layout}")
    enter(folder)
    it = Absences(disks[layout])
    steps = it.restart_agent, it.patch, it.reinstall, it.change_hardware, it.mark_gone
    known = {step.__name__: step for step in (*steps, it.bring_back)}
    require(set(names) <= set(known), f"expected some of {', '.join(known)}, not {names}")
    run_steps("absences", it.start, *(known[name] for name in names or known))


if __name__ == "__main__":
    main(sys.argv[1], *sys.argv[3:])
