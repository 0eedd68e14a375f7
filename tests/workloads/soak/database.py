"""Incidents in the life of the database in `member.py`, with an operator who follows `doctor`.

Each begins when all is well, and nothing is requested until the masters have noticed its faults.
So no stop and no advice has the excuse of a race, and no verdict depends on a duration.
"""

import json
import shutil
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import advice
import hosts
from checks import expect
from cluster import Cluster, agent_states, instances, open_jobs
from commands import log
from data import members
from hosts import holdfast, query, require, until
from journal import Violation, is_available
from member import Ledger, open_ledger

NAME, SIZE = "quorum", 3
Step = dict[str, Any]


def harm(ledger: Ledger, action: dict[str, Any], host: str) -> str:
    """Returns what a step would do wrong, including that its host is switched off first."""
    kind, name = action["type"], action.get("instance", "")
    if kind == "replace" and not ledger.works(without_host=host):
        return "the other machines have no quorum"
    if kind == "replace" and name in ledger.voting(without_host=host):
        return "the member works on another machine"
    if kind in ("recover", "restore") and ledger.works():
        return "the database works"
    if kind in ("mark_gone", "keep_recovered", "trash_volume") and ledger.has_last_copy(host):
        return "only that machine has the newest data"
    return ""


class Database:
    def __init__(self, cluster: Cluster, rng: Random) -> None:
        self.cluster, self.attempt, self.rng, self.size = cluster, cluster.attempt, rng, SIZE
        self.folder = Path("database").resolve()
        self.folder.mkdir()
        self.folder.chmod(0o777)
        program = shutil.copy(Path(__file__).with_name("member.py"), self.folder)
        run = f"exec /usr/bin/python3 -S {program}"
        self.definition = cluster.definition("group", rng) | {
            "name": NAME,
            "order": "parallel",
            "command": f"{run} serve",
            "env": {"READY_WITHOUT_QUORUM": rng.choice(["yes", "no"])},
            "ready": {"command": "test -e ready", "timeout": "60s"},
            "primary": {"command": "test -e primary", "timeout": "60s"},
            "members": {"join": f"{run} join", "leave": f"{run} leave"},
            "replicated": True,
            "min_ready": "1s",
        }
        del self.definition["health"], self.definition["backup"]["every"]
        self.definition["backup"]["keep"] = {"last": 1}
        self.hosts = {it["id"]: it["hostname"] for it in until(lambda: query("agent list"))}
        # The hosts without power, and those whose agent alone is down.
        self.off: set[str] = set()
        self.silent: set[str] = set()
        # The steps to run later, whatever `doctor` says by then.
        self.postponed: list[Step] = []

    def run(self, incidents: int) -> None:
        with open_ledger(self.folder) as ledger:
            ledger.founders = members(NAME)[:SIZE]
        self.apply()
        self.converge()
        kinds = [self.lose_one, self.lose_two, self.shrink_past_a_loss, self.corrupt_one]
        for incident in self.rng.sample(kinds, incidents):
            names = self.rng.sample(members(NAME)[:SIZE], SIZE)
            with open_ledger(self.folder) as ledger:
                names.sort(key=ledger.primary.__ne__)
                ledger.lagging = names[-1]
            log(f"incident: {incident.__name__}; {names[0]} leads and {names[-1]} lags")
            incident(names)
            self.converge()
            for step in self.postponed:
                self.take(step)
        self.converge()

    def ledger(self) -> Ledger:
        """Returns the state of the database, unless it has seen a violation."""
        with open_ledger(self.folder) as ledger:
            if ledger.violations:
                raise Violation(ledger.violations[0])
            return ledger

    def apply(self) -> None:
        Path(f"{NAME}.json").write_text(json.dumps(self.definition | {"instances": self.size}))
        until(lambda: holdfast(f"service apply -f {NAME}.json"))

    def scale(self, size: int) -> None:
        self.size = size
        log(f"  {NAME} is scaled to {size}")
        until(lambda: holdfast(f"service scale {NAME} {size}"))

    def disrupt(self, name: str) -> None:
        """Asks for a stop, which must wait while the quorum needs the member."""
        host = self.ledger().voters[name]["host"]
        commands = [f"service restart {name}", f"agent drain {host} --yes", None]
        if command := self.rng.choice(commands):
            self.attempt(command)
        else:
            log(f"  {NAME} is updated")
            self.definition["env"]["RELEASE"] = str(self.rng.random())
            self.apply()

    def await_outage(self, names: list[str]) -> None:
        def look() -> None:
            available = {it["name"] for it in instances() if is_available(it)}
            require(available.isdisjoint(names), f"{available} are still available")
            for host, state in agent_states().items():
                require(host not in self.off | self.silent or state != "active", f"{host} is active")

        until(look)

    def lose(self, names: list[str]) -> None:
        """Cuts the power of these members. The last one may lose only its agent."""
        voters = self.ledger().voters
        for name in names:
            host = voters[name]["host"]
            if name == names[-1] and self.rng.random() < 0.4:
                self.cluster.kill(host)
                self.silent.add(host)
            else:
                self.switch_off(host)
        self.await_outage(names)

    def switch_off(self, host: str) -> None:
        self.cluster.power_off(host)
        self.silent.discard(host)
        self.off.add(host)

    def repair(self, host: str) -> None:
        self.cluster.power_on(host)
        self.cluster.systemctl("start", host)
        self.off.discard(host)
        self.silent.discard(host)
        until(lambda: expect(host, agent_states()[host], "active"))

    def lose_one(self, names: list[str]) -> None:
        lost, other = self.rng.sample(names, 2)
        self.lose([lost])
        self.disrupt(other)
        # A host is free, so the advice must heal the database without the lost one.
        until(self.heal)

    def lose_two(self, names: list[str]) -> None:
        self.lose(names[:2])
        for host in self.off | self.silent:
            until(partial(self.cluster.require_absence, host, is_lost=True))
        until(self.consult)
        self.repair(self.rng.choice(sorted(self.off | self.silent)))
        until(self.heal)

    def shrink_past_a_loss(self, names: list[str]) -> None:
        self.scale(SIZE + 1)
        self.converge()
        self.lose([f"{NAME}-{SIZE}"])
        self.disrupt(self.rng.choice(names))
        self.scale(SIZE)
        until(self.heal)

    def corrupt_one(self, names: list[str]) -> None:
        name = self.rng.choice(names)
        good = self.back_up(name)
        require(good["proven_at"], f"no other agent has read {good}")
        with open_ledger(self.folder) as ledger:
            ledger.corrupt = ledger.voters[name]["id"]
        self.await_outage([name])
        self.back_up(name)
        until(lambda: holdfast(f"service replace {name}"))
        until(self.heal)
        # Retention keeps the last complete round, so the old one is at risk only after a new one.
        for it in [*sorted(names, key=name.__ne__), name]:
            self.back_up(it)
        if not any(Path(good["repository"], "snapshots").glob(good["snapshot"] + "*")):
            raise Violation(f"{name} lost its last healthy, proven backup, {good['backup_id']}")

    def back_up(self, name: str) -> dict[str, Any]:
        until(lambda: holdfast(f"backup create {name} --wait"))
        until(lambda: expect("open jobs", open_jobs(), []))
        return max(until(lambda: query(f"backup list {name}")), key=lambda it: it["backup_id"])

    def host_in(self, step: Step) -> str:
        return self.hosts.get(step.get("agent") or step["action"].get("agent"), "")

    def take(self, step: Step) -> None:
        """Takes a step, which the leader must refuse if it would do harm by now."""
        wrong = harm(self.ledger(), step["action"], self.host_in(step))
        if self.attempt(step["argv"]) and wrong:
            raise Violation(f"the leader has accepted `{step['command']}`, but {wrong}")

    def is_possible(self, step: Step) -> bool:
        if step["action"]["type"] == "start_agent":
            return self.host_in(step) not in self.off | self.silent
        # No machine is lost for good.
        return step["kind"] in ("change", "wait") and step["action"]["type"] != "mark_gone"

    def consult(self) -> list[str]:
        """Runs `doctor` once, checks all its steps, and takes the first that is possible."""
        before, found, after = self.ledger(), advice.findings(), self.ledger()
        # An absence that is brief after the report was no loss during it.
        brief = {it["hostname"] for it in query("agent list") if hosts.absence(it) == "brief"}
        for step in (step for it in found for step in it["steps"]):
            if step["gives_up_data"] and self.host_in(step) in brief & (self.off | self.silent):
                raise Violation(f"doctor advises `{step['command']}` for a brief absence")
            wrong = [harm(it, step["action"], self.host_in(step)) for it in (before, after)]
            if all(wrong):
                raise Violation(f"doctor advises `{step['command']}`, but {wrong[0]}")
        chosen = (next(filter(self.is_possible, it["steps"]), None) for it in found)
        if step := next((it for it in chosen if it and it["kind"] == "change"), None):
            if self.host_in(step) in self.silent:
                self.switch_off(self.host_in(step))
            for _ in range(self.rng.randrange(3) if step["gives_up_data"] else 1):
                self.take(step)
            if step["gives_up_data"] and step not in self.postponed:
                self.postponed.append(step)
        elif after.works() and (host := after.voters.get(after.primary, {}).get("host")) in self.silent:
            # No step can safely replace a primary that still works, so its agent has to return.
            starts = [step for it in found for step in it["steps"] if step["action"]["type"] == "start_agent"]
            if host in map(self.host_in, starts):
                self.repair(host)
        return [it["what"] for it in found]

    def heal(self) -> list[str]:
        """Follows `doctor` once. Returns its findings if all members work."""
        found, wanted = self.consult(), members(NAME)[: self.size]
        ledger = self.ledger()
        expect("working voters", sorted(ledger.voting()), wanted)
        expect("voters", sorted(ledger.voters), wanted)
        require(ledger.works(), f"no member has all {ledger.committed} writes")
        expect("available", [it["name"] for it in instances() if is_available(it)], wanted)
        return found

    def converge(self) -> None:
        def look() -> None:
            # A finished drain is no fault, so no advice ends it.
            for host, state in agent_states().items():
                if state in ("drained", "deactivated"):
                    self.attempt(f"agent reactivate {host}")
            expect("findings", self.heal(), [])
            expect("agents", set(agent_states().values()), {"active"})
            service = query(f"service inspect {NAME}")
            expect("state", service["state"], "ready")
            expect("primaries", service["primaries"], [self.ledger().primary])

        for host in sorted(self.off | self.silent):
            self.repair(host)
        until(look)
        log(f"all is well after {self.ledger().committed} writes")
