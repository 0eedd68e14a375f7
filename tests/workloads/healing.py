"""Hangs, kills and cuts off the host of healed.py under writes, and leaves it to `holdfast heal`.

Each step but `restore` ends with a healthy cluster that has all owners on that host again.
"""

import signal
import sys
import time
from pathlib import Path

import hosts
import installed
from deployment import expect, run_steps
from healed import IPMI, LAST_AGENT, PERIOD, TIMERS, Healed, last_step, start_heal
from hosts import holdfast, query, require, until
from manual import blocks, enter
from owners import findings

QUICK = f"--after 1s --cycle {IPMI}"


def heal(flags: str, wanted: str, words: str) -> None:
    step = last_step(start_heal(flags))
    require(step["step"] == wanted and words in step["text"], f"heal {flags}: {step}")
    print(f"  {wanted}: {step['text']}")


def await_finding(kind: str, *words: str) -> None:
    def look() -> None:
        texts = [it["what"] for it in findings() if it["kind"].startswith(kind)]
        require(any(all(word in it for word in words) for it in texts), f"no {words} in {texts}")

    until(look)


def audited(words: str) -> int:
    entries = until(lambda: query("audit list --limit 1000"))
    own = [it for it in entries if it.get("principal") == "healer"]
    return sum(it["times"] for it in own if words in it["detail"])


def refuse(flags: str, wanted: str, words: str) -> None:
    """Two runs must give the same reason, and record it once."""
    before = audited(words)
    heal(flags, wanted, words)
    until(lambda: require(audited(words) > before, f"the audit log lacks '{words}'"))
    first = audited(words)
    heal(flags, wanted, words)
    if wanted != "skipped":
        await_finding(f"healing_{wanted}", words)
    require(audited(words) == first, f"'{words}' was recorded again")


def await_alert(name: str) -> None:
    expect(f'ALERTS{{alertname="{name}"}}', "alertname", [name])


def program(name: str, script: str) -> str:
    Path(name).write_text(f"#!/bin/sh -e\n{script}\n")
    Path(name).chmod(0o755)
    return f"--after 1s --cycle ./{name}"


class Healing(Healed):
    def hung(self) -> None:
        """The benchmark."""
        self.write_orders()
        task = self.ledger.latest().id
        with self.timers(after=30):
            begin = time.monotonic()
            self.hang(self.host)
            until(lambda: require(self.ledger.latest().id != task, "the framework has no task"))
            framework = time.monotonic()
            self.rows.await_write()
            postgres = time.monotonic()
            self.await_services(is_home=True)
            print(f"  --after 30s, agents' timeout {self.timeout} s, timers' period {PERIOD} s")
            times = {f"power {state}": at for state, at in self.switched.items()}
            times |= {"framework runs": framework, "PostgreSQL commits": postgres}
            for event, at in (*times.items(), ("all healthy", time.monotonic())):
                print(f"  {at - begin:5.1f} s  {event}")
        self.require_cycled(self.host)
        self.check_all()

    def prepare_loss(self, fault: str) -> None:
        self.write_orders()
        self.backed_up = time.monotonic()
        holdfast("backup create postgres-0 --wait")
        self.rows.await_write()
        self.faults[self.host] = fault

    def check_rescue(self) -> None:
        self.await_services(is_home=False)
        self.check_etcd()
        lost = self.lost_rows()
        window = self.backed_up, self.switched["on"]
        is_expected = all(window[0] < self.rows.done[it] < window[1] for it in lost)
        require(lost and is_expected, f"PostgreSQL has lost {lost}")
        print(f"  etcd has all {len(self.keys.done)} keys, and PostgreSQL lacks {len(lost)} rows")
        await_finding("healing_lost_writes", "postgres-0")
        await_finding("healing_refused", "volumes that wait for it: 2")
        waiting = self.ledger.volume, self.declared.volume
        await_finding("", self.host, *waiting)
        homes = [it["agent_id"] for it in query("volume list") if it["id"] in waiting]
        require(homes == [self.agent_id] * 2, f"the other volumes are on {homes}")
        await_alert("HoldfastHealingLostWrites")
        await_alert("HoldfastHealingRefused")
        running = hosts.processes(self.host)
        agent = [str(self.units[self.host, "holdfast-agent"].pid)]
        require(running == agent * (self.faults[self.host] != "dead"), f"the host runs {running}")
        self.require_no_duplicates()
        self.require_cycled(self.host)

    def repair(self) -> None:
        """The operator takes the old copy of PostgreSQL, which must have the rows that were lost."""
        if self.faults.pop(self.host) == "dead":
            self.power_on()
        hosts.plug(self.host)
        self.ledger.check()
        until(lambda: holdfast("service recover postgres-0 --keep returned --wait --yes"))
        for key, at in self.rows.done.copy().items():
            if at > self.switched["on"]:
                del self.rows.done[key]
        until(lambda: holdfast(f"service move {self.member} --to {self.host} --wait"))
        holdfast("heal --resume")
        self.check_all()

    def dead(self) -> None:
        self.prepare_loss("dead")
        with self.timers(after=1):
            self.power_off()
            self.check_rescue()
        self.repair()

    def partition(self) -> None:
        """The tasks run until the power cycle, and the rebooted agent reaches no master."""
        self.prepare_loss("partition")
        with self.timers(after=1):
            hosts.unplug(self.host)
            self.check_rescue()
        self.repair()

    def kill_leader(self) -> None:
        def find() -> str:
            found = [it["advertise"] for it in query("server list") if it.get("leader")]
            require(found, "no leader")
            return str(found[0].partition(":")[0])

        host = until(find)
        self.units[host, "holdfast-master"].kill()
        self.units[host, "holdfast-master"].wait()
        if len(self.masters) > 1:
            until(lambda: require(find() != host, "no new leader"))
        self.run_on(host, "systemctl start holdfast-master")
        until(find)

    def await_absent(self, *wanted: str) -> None:
        def look() -> None:
            found = {it["hostname"]: hosts.absence(it) for it in query("agent list")}
            require(found == {it: "lost" if it in wanted else None for it in self.agents}, found)

        until(look)

    def disturb(self) -> None:
        until(lambda: require(any(map(hosts.processes, TIMERS)), "no timer runs"))
        hosts.crash(TIMERS)
        self.kill_leader()

    def interruptions(self) -> None:
        """Kills the leader in every phase of a partition, and the timers outside the cycle."""
        self.prepare_loss("partition")
        with self.timers(after=3600):
            hosts.unplug(self.host)
            self.disturb()
        self.await_absent(self.host)
        gated = program("gated", f'touch began; until [ -e go ]; do sleep 1; done; {IPMI} "$1"')
        first = start_heal(gated)
        until(lambda: require(Path("began").exists(), "the cycle has not begun"))
        self.kill_leader()
        self.await_absent(self.host)
        heal(QUICK, "wait", "another run")
        Path("go").touch()
        require("was cycled" in (step := last_step(first))["text"], step)
        with self.timers(after=3600):
            self.disturb()
        before = audited(self.member)
        with self.timers(after=1):
            until(lambda: require(audited(self.member) > before, "no member is replaced"))
            self.disturb()
            self.check_rescue()
        self.repair()

    def killed_cycle(self) -> None:
        """A run that dies in its cycle leaves no proof, so nothing may start elsewhere."""
        self.prepare_loss("partition")
        hosts.unplug(self.host)
        self.await_absent(self.host)
        killed = start_heal(program("killer", "kill -9 $PPID") + " --cycle-timeout 5s")
        require(killed.wait(hosts.DEADLINE) == -signal.SIGKILL, "the program has not run")
        with self.timers(after=1):
            await_finding("healing_failed", "no result")
            await_alert("HoldfastHealingFailed")
        self.require_cycled()
        # A run that is stopped while the machine is off switches it on again.
        del self.faults[self.host]
        holdfast("heal --resume")
        self.write_controllers(self.controllers, "power_wait=100")
        stopped = start_heal(QUICK)
        until(lambda: require(self.controller.state == "off", "the machine is on"))
        stopped.terminate()
        last_step(stopped)
        self.write_controllers(self.controllers)
        self.require_cycled(self.host)
        self.check_all()

    def refusals(self) -> None:
        refuse(f"{QUICK} --recover postgress=2h", "refused", "'postgress'")
        for host in self.host, LAST_AGENT:
            self.run_on(host, "systemctl stop holdfast-agent")
        self.await_absent(self.host, LAST_AGENT)
        refuse(QUICK, "refused", "several agents")
        self.run_on(LAST_AGENT, "systemctl start holdfast-agent")
        self.await_absent(self.host)
        refuse(QUICK, "refused", "still answers")
        hosts.unplug(self.host)
        holdfast("heal --pause 1h")
        refuse(QUICK, "skipped", "paused")
        await_finding("healing_paused")
        holdfast("heal --resume")
        heal(f"{QUICK} --dry-run", "cycle", self.host)
        Path("tries").write_text("")
        refuse(program("fails", 'echo "$@" >> tries; exit 3'), "failed", "status: 3")
        require(Path("tries").read_text() == f"{self.host}\n", "the program did not run once")
        holdfast("heal --resume")
        refuse(program("hangs", "sleep 3600") + " --cycle-timeout 1s", "failed", "did not end")
        holdfast("heal --resume")
        self.require_cycled()
        self.power_on()
        self.check_all()

    def swapped(self) -> None:
        """The wrong machine restarts while the tasks still run, so nothing may start elsewhere."""
        hosts.unplug(self.host)
        self.swap_controllers(self.host, LAST_AGENT)
        with self.timers(after=1):
            await_finding("healing_failed", "has restarted")
        self.require_cycled(LAST_AGENT)
        self.write_controllers(self.controllers)
        hosts.plug(self.host)
        self.check_all()

    def swap_controllers(self, one: str, other: str) -> None:
        swapped = {one: self.controllers[other], other: self.controllers[one]}
        self.write_controllers(self.controllers | swapped)

    def test(self) -> None:
        flags = f"--test {LAST_AGENT} --cycle {IPMI}"
        heal(flags, "refused", "drained")
        holdfast(f"agent drain {LAST_AGENT} --wait --yes")
        heal(flags, "passed", LAST_AGENT)
        self.require_cycled(LAST_AGENT)
        self.swap_controllers(self.host, LAST_AGENT)
        heal(flags, "failed", "power cycle")
        self.require_cycled(self.host)
        self.write_controllers(self.controllers)
        self.run_on(LAST_AGENT, "systemctl stop holdfast-agent")
        until(lambda: heal(QUICK, "skipped", "planned"))
        self.run_on(LAST_AGENT, "systemctl start holdfast-agent")
        until(lambda: holdfast(f"agent reactivate {LAST_AGENT} --wait"))
        self.check_all()

    def quorum(self) -> None:
        """Loses an agent beside a master, while no master can be spared."""
        host, stopped = self.masters[0], self.masters[2:]
        self.follow(blocks("operate/hosts.md#Add an agent")[0], host)
        self.agents.append(host)
        self.await_absent()
        for it in stopped:
            self.run_on(it, "systemctl stop holdfast-master")
        self.await_absent()
        self.run_on(host, "systemctl stop holdfast-agent")
        self.await_absent(host)
        refuse(QUICK, "refused", "the quorum needs")
        for it in stopped:
            self.run_on(it, "systemctl start holdfast-master")
        self.run_on(host, "systemctl start holdfast-agent")
        until(self.require_health)

    def restore(self) -> None:
        """Leaves a restore of the masters open, so it must be the last step."""
        self.hang(self.host)
        self.await_absent(self.host)
        for host in self.masters:
            self.run_on(host, "systemctl stop holdfast-master")
        self.follow(blocks("recover/runbook.md#Most masters are lost")[0], self.masters[0])

        def look() -> None:
            printed = installed.run(None, f"! holdfast heal {QUICK}")
            require("restore of the masters is open" in printed, printed)

        until(look)
        require(start_heal(QUICK).wait(hosts.DEADLINE) != 0, "the healer's run has succeeded")
        self.require_cycled()


def main(folder: str, *words: str) -> None:
    names = [it for it in words if it != "--one-master"]
    known = "hung dead partition interruptions killed_cycle refusals swapped test quorum restore"
    require(set(names) <= set(known.split()), f"expected some of {known}, not {names}")
    enter(folder)
    it = Healing(masters=1 if "--one-master" in words else 3)
    steps = [getattr(it, name) for name in names or known.split()]
    run_steps("healing", it.start, it.set_up_healing, *steps)


if __name__ == "__main__":
    main(sys.argv[1], *sys.argv[3:])
