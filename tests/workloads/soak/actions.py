"""The operator's actions and the faults.

One that lasts is a generator. It yields the largest number of other steps that may run before it
continues, and its second half undoes the first.
"""

import os
import shutil
import signal
import time
from contextlib import suppress
from pathlib import Path

import advice
import hosts
from cluster import SIZES, TOKEN_PREFIX, Outcome, agent_states, instances, log, members, open_jobs
from hosts import AGENTS, MASTERS, holdfast, query, require, until
from journal import ROLLBACK, WIPE, service_of

WEIGHTS = {}


def action(weight):
    def register(method):
        WEIGHTS[method] = weight
        return method

    return register


def kill(pid):
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)


class Step:
    def __init__(self, cluster, number, rng, instance):
        self.cluster, self.journal, self.attempt = cluster, cluster.journal, cluster.attempt
        self.number, self.rng = number, rng
        self.instance, self.service = instance, service_of(instance)
        self.host = self.journal.latest[instance].host
        used = {self.host, *(run.host for run in self.journal.siblings(instance))}
        shuffled = rng.sample(AGENTS, len(AGENTS))
        self.spare = next((host for host in shuffled if host not in used), shuffled[0])

    def some_of(self, *flags):
        return " ".join(flag for flag in flags if self.rng.getrandbits(1))

    def one_of(self, *choices):
        return self.rng.choice(choices)

    def env(self, release):
        return self.cluster.services[self.service]["env"] | {"RELEASE": release}

    def linger(self, seconds):
        """Lets time pass, but only until an instance starts or stops. No verdict depends on it."""
        end, before = time.monotonic() + seconds, self.journal.serving().keys()
        while time.monotonic() < end and self.journal.serving().keys() == before:
            time.sleep(0.05)

    @action(3)
    def update(self):
        fixed = {"client": 31900 + SIZES[self.service]}
        self.cluster.apply(
            self.service,
            env=self.env(f"r{self.number}"),
            resources={"cpus": 0.25, "mem": self.one_of(64, 96, 128)},
            ports=self.one_of(["client"], ["client", "peer"], fixed),
            sidecars=self.one_of([], [{"command": "exec sleep infinity"}]),
        )

    @action(2)
    def broken_update(self):
        good = self.cluster.services[self.service]["env"]["RELEASE"]
        self.cluster.apply(self.service, env=self.env("broken"))
        yield 4
        self.cluster.services[self.service]["env"] = self.env("r0" if good == "broken" else good)
        self.cluster.insist(self.cluster.apply(self.service))

    @action(3)
    def grow(self):
        main, *others = self.cluster.services[self.service]["volumes"]
        others = others or self.one_of([], [{"name": "extra", "size": 18}])
        self.cluster.apply(self.service, volumes=[main | {"size": main["size"] + 2}, *others])

    def scale_to(self, count):
        self.journal.exempt.update(members(self.service)[count:])
        self.cluster.services[self.service]["instances"] = count
        self.cluster.insist(self.attempt(f"service scale {self.service} {count}"))

    @action(2)
    def scale(self):
        usual = SIZES[self.service]
        self.scale_to(self.one_of(1, 2, 4) if usual > 1 else 0)
        yield 4
        self.scale_to(usual)

    @action(5)
    def move(self):
        flags = self.some_of(f"--to {self.spare}", "--keep-source 3s", "--rate-limit 80KiB")
        self.attempt(f"service move {self.instance} {flags}")

    @action(3)
    def drain(self):
        flags = "--move-volumes --detach" if self.rng.randrange(4) else ""
        self.attempt(f"agent drain {self.host} --yes {flags}")
        if self.rng.getrandbits(1):
            yield 8
            self.attempt(f"agent reactivate {self.host}")

    @action(3)
    def disturb_framework(self) -> None:
        keeper = self.cluster.keeper
        self.one_of(keeper.kill_task, keeper.restart, keeper.grow)()

    @action(3)
    def move_framework(self) -> None:
        host, flags = self.cluster.keeper.latest().host, self.some_of("--keep-source 3s")
        self.attempt(f"agent drain {host} --yes --move-reservations --detach {flags}")

    @action(2)
    def stop(self):
        target = self.one_of(self.service, self.instance)
        if target == self.service:
            self.journal.exempt.update(members(target))
        self.attempt(f"service stop {target}")
        yield 4
        self.cluster.insist(self.attempt(f"service start {target}"))

    @action(2)
    def restart(self):
        self.attempt(f"service restart {self.one_of(self.service, self.instance)}")

    @action(2)
    def rotate_secret(self):
        self.cluster.set_token(f"{TOKEN_PREFIX}{self.number}")

    @action(2)
    def back_up(self):
        self.attempt(f"backup create {self.instance}")

    @action(3)
    def restore(self):
        flags = self.some_of(f"--to {self.spare}")
        self.attempt(f"service restore {self.instance} --yes {flags}", [(self.instance, ROLLBACK)])

    @action(2)
    def replace(self):
        self.attempt(f"service replace {self.instance}", [(self.instance, WIPE)])

    @action(2)
    def keep_returned(self):
        volumes = until(lambda: query("volume list"))
        superseded = [it["id"] for it in volumes if it.get("superseded")]
        for name in sorted({volume.rpartition("-")[0] for volume in superseded}):
            self.attempt(f"service recover {name} --keep returned --yes", [(name, ROLLBACK)])

    @action(2)
    def delete(self):
        names = members(self.service)
        self.journal.exempt.update(names)
        if self.rng.randrange(4):
            self.attempt(f"service delete {self.service}")
        else:
            losses = [(name, WIPE) for name in names]
            self.attempt(f"service delete {self.service} --delete-volumes", losses)
        yield 2
        self.cluster.insist(self.cluster.apply(self.service))

    @action(2)
    def cancel(self):
        jobs = [f"{group} cancel {number}" for group, number in until(open_jobs)]
        others = [f"service restart {self.service} --cancel", f"agent drain {self.host} --cancel"]
        self.attempt(self.rng.choice(jobs or others))

    @action(4)
    def restore_masters(self):
        if not self.cluster.may_rely_on("agents"):
            return
        file = f"step-{self.number}.snap"
        if self.attempt(f"snapshot save {file}") != Outcome.DONE:
            return
        yield 12
        log(f"  all masters go back to {file}")
        # Reconciling an agent stops tasks regardless of the budget.
        self.journal.read()
        self.journal.exempt.update(members("group"))
        hosts.replace_masters(file)
        self.cluster.may_differ = True

    @action(2)
    def kill_leader(self):
        leader = until(hosts.leader)
        hosts.crash([leader])
        if self.rng.getrandbits(1):
            # Without a quorum, the agent restarts it in place.
            self.kill_task()
            time.sleep(4)
        hosts.boot(leader)

    @action(2)
    def kill_task(self):
        if run := self.journal.serving().get(self.instance):
            kill(run.pid)

    @action(1)
    def kill_supervisor(self):
        if run := self.journal.serving().get(self.instance):
            run.is_exempt = True
            kill(run.supervisor)

    def outage(self, host, begin, end):
        if host in self.cluster.faulty_hosts:
            return
        log(f"  {host} fails")
        self.cluster.faulty_hosts.add(host)
        # The masters count these as unavailable, although they may be running.
        for run in self.journal.serving().values():
            run.is_exempt |= run.host == host
        begin(host)
        yield 4
        log(f"  {host} is repaired")
        end(host)
        self.cluster.faulty_hosts.remove(host)

    @action(2)
    def kill_agent(self):
        return self.outage(self.one_of(self.host, self.spare), hosts.kill_agent, hosts.boot)

    @action(2)
    def partition(self):
        host = self.one_of(self.host, self.spare, None)
        keeps_quorum = len(MASTERS) > 1 and self.cluster.faulty_hosts.isdisjoint(MASTERS)
        host = host or (until(hosts.leader) if keeps_quorum else self.host)
        return self.outage(host, hosts.unplug, hosts.plug)

    @action(2)
    def power_loss(self):
        return self.outage(self.host, hosts.power_off, hosts.power_on)

    def owners_host(self) -> str:
        """Prefers a host without a fault, because a second outage would be skipped."""
        first = self.one_of(self.host, self.host, self.cluster.keeper.latest().host)
        others = (run.host for run in self.journal.latest.values())
        return min(first, *others, key=self.cluster.faulty_hosts.__contains__)

    @action(3)
    def reinstall(self):
        def erase(host: str) -> None:
            hosts.power_off(host)
            # An agent that was just reinstalled may not have created it yet.
            with suppress(FileNotFoundError):
                shutil.rmtree(f"cluster/data/{host}/agent")

        if hosts.MOUNTS and self.cluster.may_rely_on("masters"):
            yield from self.outage(self.owners_host(), erase, hosts.power_on)

    @action(3)
    def mount_late(self):
        def reboot(host: str) -> None:
            # A reinstalled host needs its disk to learn which agent it is.
            checkpoint = Path(f"cluster/data/{host}/agent/meta/agent.redb")
            until(lambda: require(checkpoint.exists(), f"{host} has no checkpoint"))
            hosts.power_off(host)
            command = hosts.MOUNTS.pop(host)
            hosts.power_on(host)
            hosts.MOUNTS[host] = command
            # The agent must look at the empty mount point first.
            until(lambda: require(hosts.output("ss", "-N", host, "-Htln", "sport 5051"), "no agent"))

        def mount(host: str) -> None:
            hosts.shell(f"nsenter --mount --target {hosts.agent_pid(host)} {hosts.MOUNTS[host]}")

        if hosts.MOUNTS:
            yield from self.outage(self.one_of(self.owners_host(), self.spare), reboot, mount)

    @action(3)
    def return_after_gone(self):
        host, is_early = self.owners_host(), self.one_of(False, True)
        if host in self.cluster.faulty_hosts or not self.cluster.may_rely_on("masters"):
            return
        (agent,) = (it["id"] for it in until(lambda: query("agent list")) if it["hostname"] == host)

        def remove(host: str) -> None:
            hosts.power_off(host)
            self.attempt(f"agent gone {agent} --yes")

        def adopt(host: str) -> None:
            if is_early:
                hosts.power_on(host)
                self.linger(3)
            until(lambda: holdfast(f"agent adopt {agent} --yes"))
            # An agent that was refused has exited, or is about to.
            hosts.crash([host])
            hosts.power_on(host)

        yield from self.outage(host, remove, adopt)

    @action(3)
    def give_up_machine(self):
        for duration in self.power_loss():
            self.give_up()
            yield duration

    def give_up(self):
        def is_missed():
            presence = agent_states()[self.host].split(", ")[-1]
            require(presence in ("away", "unreachable", "unregistered"), presence)

        until(is_missed)
        # An operator's own command needs no timeout, unlike the advice.
        if self.number % 2:
            hosts.await_timeout(self.host)
        # Only a machine that is off may be given up, and the instance may have left this one.
        if (self.instance, self.host) not in [(it["name"], it["host"]) for it in until(instances)]:
            return
        recovery, replacement = ("recover", "--yes", ROLLBACK), ("replace", "--force", WIPE)
        kind, flag, loss = recovery if self.rng.randrange(4) else replacement
        command = f"service {kind} {self.instance} {flag}"
        if self.number % 2 and (advised := until(lambda: advice.for_lost(kind, self.instance))):
            command = advised
            self.cluster.old_advice.append(advised)
        self.attempt(command, [(self.instance, loss)])
        self.linger(self.one_of(0, 10))
