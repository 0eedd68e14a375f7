"""The site under test, with the state that its operator wants it to have, and the open jobs."""

import itertools
import json
import os
import shutil
import signal
import subprocess
from dataclasses import dataclass
from pathlib import Path

import hosts
import installed
from commands import ask, execute, log, must, require_no_internal_error
from data import BORROWED, INSTANCES, PLAIN, SIZES, VOLUMES, Data, members
from hosts import Failed, require, until
from journal import ROLLBACK, Violation
from machines import AGENT, DATA_DIR, MASTER, Machines
from programs import (
    RESTIC_PASSWORD,
    TIMERS,
    Framework,
    PythonClient,
    Timers,
    is_trashed,
    seed_repository,
)

TOKEN_PREFIX = "soak-token-"
AGENTS = 4
WRITER = Path(__file__).with_name("writer.sh").read_text()
FILE = "desired.json"
# An agent is lost after six seconds. With the default election timeout, a busy machine would cause
# elections of its own.
INIT_FLAGS = (
    "--master-flag agent-ping-timeout=2secs --master-flag max-agent-ping-timeouts=3 "
    "--master-flag agent-reregister-timeout=20secs --master-flag allocation-interval=100ms "
    "--master-flag election-timeout=1secs --agent-flag resources=file:///etc/resources.json "
    "--agent-flag dns-listen=0.0.0.0:53"
)


def instances():
    return [instance for service in ask("service list") for instance in service["instances"]]


def agent_states():
    return {agent["hostname"]: agent["state"] for agent in ask("agent list")}


def open_jobs(except_kind=""):
    """Returns the command group and the id of each job that has not ended."""
    jobs = [("move", it["move_id"], it) for it in ask("move list")]
    jobs += [("backup", it["job_id"], it) for it in ask("backup jobs") if it["kind"] != except_kind]
    return [(group, number) for group, number, it in jobs if not it.get("ended_at")]


def open_purges():
    return [it["purge_id"] for it in ask("purge list") if it["state"] == "RUNNING"]


@dataclass
class Job:
    """The rest of a step. Each stage is repeated until it does not raise `Failed`."""

    name: str
    locks: set
    stages: list
    # The number of the step after which the stages start.
    due: int
    error: str = ""

    def advance(self, stages=None):
        try:
            for stage in self.stages[:stages]:
                stage()
                del self.stages[0]
        except Failed as error:
            self.error = str(error)


@dataclass
class Backup:
    """A backup of the masters, with what the operator would have noted about its time."""

    file: str
    last_call: int
    agents: list
    issued: int


class Cluster(Machines):
    def __init__(self, rng, starts_on_release):
        super().__init__()
        self.data = Data(Path("journal").resolve())
        self.jobs, self.background = [], {}
        hosts.shell("ln holdfast current")
        # Whether the masters may have run at the last release's level in this round.
        self.has_left_release = self.started_on_release = starts_on_release
        self.can_upgrade, self.packaging = starts_on_release, installed.PACKAGING
        self.install("release" if starts_on_release else "current")
        # Whether the cluster has the last release's features alone.
        self.is_release = "0.6.0" in hosts.holdfast("--version")
        self.token = TOKEN_PREFIX + "0"
        self.services = {name: self.definition(name, rng) for name in SIZES}
        self.sizes = {name: 20 for name in (*VOLUMES, BORROWED) if name != PLAIN}
        self.is_protected = self.lacks_plain = False
        # The copy of the plain volume that the operator has put in the trash last.
        self.trashed = self.plain_host = None
        # The commands that end a temporary change, since a restore may bring that back.
        self.undone = set()
        # Whether the masters may have another state than the above, after an unknown outcome.
        self.may_differ = self.protection_may_differ = True
        # The id of each agent by its host, and the ids of those whose machines are written off.
        self.agent_ids, self.dead = {}, set()
        # The hosts whose data disk was replaced in this round, and in earlier ones.
        self.new_disks, self.earlier_disks = set(), set()
        # The agents whose work directory went back to an image in this round.
        self.reverted = set()
        # Whether all masters went back to images of their disks in this round.
        self.are_masters_reverted = False
        self.hung, self.hidden = set(), []
        self.is_restored = self.is_restored_since_keys = self.has_left_files = False
        self.backups, self.backup_numbers, self.issued = [], itertools.count(), 0
        self.retired_secrets, self.retired_authorities = [], []
        # The advised commands that name a lost machine, to run again once all is well.
        self.old_advice = []
        self.keeper_flags = ["--operation-ids"] * rng.getrandbits(1)

    def install(self, program):
        """Replaces the package of all hosts. Running processes keep their program."""
        log(f"  the {program} package is installed")
        installed.PACKAGING = self.packaging if program == "current" else Path("packaging").resolve()
        script = installed.PACKAGING / "holdfast-volume-backup"
        hosts.shell(f"ln -f {program} holdfast; ln -f {program} bin/holdfast; install {script} bin")

    def set_up(self):
        compute = hosts.scalar("cpus", 4), hosts.scalar("mem", 2048)
        resources = json.dumps([*compute, hosts.path_disk(DATA_DIR, 4096)])
        Path("/etc/resources.json").write_text(resources)
        self.masters = [self.add_host(MASTER) for _ in range(3)]
        self.agents = [self.add_host(AGENT) for _ in range(AGENTS)]
        self.deploy(INIT_FLAGS)
        shutil.rmtree("production")
        self.agent_ids = {it["hostname"]: it["id"] for it in ask("agent list")}
        for service in *SIZES, "quorum":
            for name in members(service):
                seed_repository(Path("/mnt/backups", service, name))
        os.environ["RESTIC_PASSWORD_FILE"] = str(Path("restic.key").resolve())
        Path("restic.key").write_text(RESTIC_PASSWORD)
        must("secret set restic --role db --from-file restic.key")
        self.create_plain(self.agents[0]).required()
        self.write_file()
        must(f"apply -f {FILE} --wait")
        self.timers, self.client = Timers(self), PythonClient()
        self.keeper = Framework(self, self.keeper_flags)
        self.save_keys()
        self.reapply()

    def definition(self, name, rng):
        backup = {"to": "/mnt/backups", "password": {"secret": "restic"}, "max_pause": "30s"}
        backup |= {"keep": {"last": 2}, "every": rng.choice([None, None, "40s"])}
        return {
            "name": name,
            "role": "db",
            "user": "nobody",
            "instances": SIZES.get(name, 3),
            "order": rng.choice(["parallel", "serial"]),
            "placement": {"spread": "agent"},
            "resources": {"cpus": 0.25, "mem": 96},
            "volumes": [{"name": "main", "size": 20}],
            "ports": ["client"],
            "command": WRITER,
            "env": {"JOURNAL": str(self.data.path), "RELEASE": "r0", "TOKEN": {"secret": "api"}},
            "health": {"command": "test -p serving", "timeout": "60s", "interval": "1s"},
            "min_ready": "1s",
            "backup": backup,
        }

    def write_file(self):
        """Writes the pipeline's file. A run with the previous one must not overtake the next."""
        self.interrupt("pipeline")

        def volume(name):
            return {"id": name, "size": self.sizes[name], "path": "main"}

        ledger = {"name": "ledger", "role": "shop", "resources": {"cpus": 0.5, "mem": 64}}
        ledger["volumes"] = [volume("ledger-a"), volume("ledger-b")]
        volumes = [volume("orders") | {"role": "shop"}]
        volumes += [volume(BORROWED) | {"role": "db"}] if BORROWED in self.sizes else []
        Path(FILE).write_text(json.dumps({"reservations": [ledger], "volumes": volumes}))

    def create_plain(self, host):
        place = f"--agent {self.agent_ids[host]} --role {VOLUMES[PLAIN]} --root {DATA_DIR}"
        return self.attempt(f"volume create {PLAIN} {place} --size 20 --path main --reserve")

    def restore_plain(self):
        """Takes the plain volume out of the trash, or creates it if its data was given up."""
        copies = [it for it in ask("volume list") if it["id"] == PLAIN]
        if any(not is_trashed(it) for it in copies):
            return
        if self.trashed in [it["volume"] for it in copies] and not self.lacks_plain:
            # That may be an old copy by now, whose successor is lost.
            losses = [(PLAIN, ROLLBACK)] * self.data.may_lose(PLAIN)
            self.attempt(f"volume restore {self.trashed}", losses)
        if self.lacks_plain:
            working = {it["hostname"] for it in ask("agent list") if it["state"] == "active"}
            working = (working & set(self.agents)) - {copy["hostname"] for copy in copies}
            # A call with an unknown outcome may still arrive, so its repeat goes to the same host.
            for host in [self.plain_host] if self.plain_host in self.agents else sorted(working):
                result = self.create_plain(host)
                self.plain_host = None if result or result.is_refused else host
                if not result.is_refused:
                    self.may_differ = True
                    break

    def restore_protection(self):
        """Waits for the end of a restore, because until then the known copy may be outdated."""
        if not self.protection_may_differ or ask("restore status")["open"]:
            return
        verb = "protect" if self.is_protected else "unprotect"
        copies = [it for it in ask("volume list") if it["id"] == PLAIN and not is_trashed(it)]
        for it in (it for it in copies if it["protected"] != self.is_protected):
            self.attempt(f"volume {verb} {it['volume']}").required()
        self.protection_may_differ = len(copies) != 1

    def attempt(self, command, losses=(), **options):
        """Runs a command that the cluster may refuse. If not refused, it may cause the `losses`."""
        # The permission must not cover a start from before the command.
        self.data.read()
        result = execute(command, **options)
        for owner, loss in () if result.is_refused else losses:
            self.data.consent(owner, loss)
        self.may_differ |= not result and not result.is_refused
        self.has_left_files |= any(it in command for it in ("--force", "--lost", "reconcile"))
        return result

    def spawn(self, name, *words):
        """Starts a command that runs beside the next steps, unless its last run has yet to end."""
        if name not in self.background or self.background[name].poll() is not None:
            with Path(f"{name}.log").open("a") as file:
                streams = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file}
                self.background[name] = subprocess.Popen(["holdfast", *words], **streams)

    def interrupt(self, name):
        if process := self.background.pop(name, None):
            process.terminate()
            process.wait()

    def write_rows(self, volume, rows):
        flags = f"--volume {volume} --user nobody --cpus 0.1 --mem 32 --pending-timeout 3s".split()
        variables = f"JOURNAL={self.data.path}", f"HOLDFAST_INSTANCE={volume}", f"ROWS={rows}"
        self.spawn(volume, "run", *flags, *(f"-e{it}" for it in variables), "--", "bash", "-c", WRITER)

    def tick(self):
        """Does what systemd and the machines' controllers would do meanwhile."""
        self.restart_failed_units()
        self.timers.poll()
        self.data.read()

    def hang(self, host):
        self.hung.add(host)
        self.unplug(host)
        hosts.send(signal.SIGSTOP, hosts.processes(host))

    def cycle_power(self, host):
        log(f"  the controller of {host} cycles its power")
        # The healer's flags accept this loss once the machine has stayed away.
        is_there = "single-0" in self.data.holders(host).values()
        if is_there or "single-0" in self.data.harmed or self.data.latest["single-0"].host == host:
            self.data.consent("single-0", ROLLBACK)
        if host in self.agents and host not in self.off:
            self.power_off(host)
            if host in self.hung:
                self.hung.remove(host)
                self.plug(host)
            self.power_on(host)

    def write_off(self, host):
        self.data.lose(host)
        self.dead.add(self.agent_ids[host])

    def host_of(self, agent):
        """Takes an agent's id, or its last part."""
        found = (host for host, it in self.agent_ids.items() if f"-{it}".endswith(f"-{agent}"))
        return next((host for host in found if host in self.agents), None)

    def go_back(self, last_call, issued):
        """Notes that the stopped masters lose what came after a call, as the runbook says."""
        self.client.go_back(last_call)
        self.new_disks |= self.earlier_disks & set(self.agents)
        self.has_left_release = self.started_on_release
        self.may_differ = self.is_restored = self.is_restored_since_keys = self.has_left_files = True
        self.exempt_from_budget()
        if issued != self.issued:
            self.timers.outdated.update(TIMERS)
            self.keeper.is_outdated = True

    def apply(self, service, **changes):
        definition = self.services[service] | changes
        Path(f"{service}.json").write_text(json.dumps(definition))
        result = self.attempt(f"service apply -f {service}.json")
        if not result.is_refused:
            self.services[service] = definition
        return result

    def set_token(self, token):
        result = self.attempt("secret set api --role db --from-file -", stdin=token)
        if not result.is_refused:
            self.token = token
        return result

    def insist(self, result):
        """Has a command that restores the wanted state made up for, if it did not succeed."""
        self.may_differ |= not result

    def require_reports_after_rollback(self):
        """Reverted masters know what they have lost only from the agents that have connected."""
        if self.are_masters_reverted:
            running = [it for it in ask("agent list") if it["hostname"] not in self.off]
            require(all(hosts.absence(it) != "brief" for it in running), "an agent may be ahead")

    def reapply(self):
        """Repeats what a restore or an unknown outcome may have left undone."""
        if not self.may_differ:
            return
        ask("volume list")
        self.require_reports_after_rollback()
        self.may_differ, self.protection_may_differ = False, True
        self.insist(self.set_token(self.token))
        for service in self.services:
            self.insist(self.apply(service))
            self.insist(self.attempt(f"service start {service}"))
        for command in sorted(self.undone):
            self.attempt(command)
        if "clone" in [it["name"] for it in ask("service list")]:
            self.insist(self.attempt("service delete clone --delete-volumes --yes"))

    def define_clone(self):
        """Restored masters can delete a clone's volumes only once they have a definition again."""
        self.may_differ = True
        definition = json.dumps(self.services["single"] | {"name": "clone", "instances": 0})
        return self.attempt("service apply -f -", stdin=definition)

    def undo(self, command):
        self.undone.add(command)
        self.attempt(command)

    def tidy(self):
        """Ends planned work, which is no fault and so gets no advice."""
        busy = {it for job in self.jobs for it in job.locks}
        for agent in (it for it in ask("agent list") if it["hostname"] not in busy):
            if "maintenance" in agent["state"]:
                self.attempt(f"maintenance stop {agent['hostname']} --yes")
            elif {"drained", "deactivated"} & set(agent["state"].split(", ")):
                self.attempt(f"agent reactivate {agent['id']}")
        if "maintenance" not in busy and ask("maintenance schedule"):
            self.attempt("maintenance set -f -", stdin='{"windows": []}')
        if PLAIN not in busy:
            self.restore_plain()
            self.restore_protection()
        # Agents do not record the trash, so restored masters keep the volumes of a deleted clone.
        if self.is_restored and "clone" not in busy | {it["name"] for it in ask("service list")}:
            clones = [it for it in ask("volume list") if it["id"].startswith("clone-")]
            if not all(map(is_trashed, clones)):
                self.define_clone()

    def wanted(self):
        """Maps each instance that should run to its definition."""
        services = self.services.values()
        return {name: it for it in services for name in members(it["name"])[: it["instances"]]}

    def exempt_from_budget(self):
        """Some commands stop tasks regardless of the disruption budget, as the manual says."""
        self.data.read()
        self.data.exempt.update(members("group"), INSTANCES)

    def servers(self):
        """Maps the hosts of the masters to their entries."""
        listed = ask("server list")
        return {(it.get("advertise") or str(it["id"])).partition(":")[0]: it for it in listed}

    def leader(self):
        found = [host for host, it in self.servers().items() if it.get("leader")]
        require(found and found[0] in self.masters, "there is no leader")
        return found[0]

    def save_keys(self):
        must("snapshot keys cluster.keys")
        self.is_restored_since_keys = False
        # The last release takes only the newest keys, which may not fit an earlier backup.
        if self.is_release and self.backups:
            self.save_masters()
            del self.backups[:-1]

    def save_masters(self):
        backup = Backup(f"masters-{next(self.backup_numbers)}.snap", self.client.last, [], self.issued)
        backup.agents = [it["hostname"] for it in ask("agent list")]
        must(f"snapshot save {backup.file}")
        self.backups.append(backup)

    def join(self, host, flags=""):
        """Lets a host join with a new token. An earlier attempt may have used up its own."""
        contact = self.leader()
        token = must(f"token create {flags}")
        must(f"join {contact} --token {token}", host=host)

    def join_as_before(self, host):
        """Restored masters have no token for an agent that joined after their backup."""
        agent = self.agent_ids[host]
        known = [it["id"] for flag in ("", "--gone") for it in ask(f"agent list {flag}")]
        self.join(host, f"--agent {agent}" if agent in known else "")

    def require_restartable(self, host):
        """Fails if an agent is down or a job uses it. A stuck job may be waiting for the restart."""
        is_up = host not in self.off and (host, AGENT) in self.enabled
        is_busy = any(host in it.locks and not it.error for it in self.jobs)
        require(is_up and not is_busy, f"{host} is busy")

    def learn_agent_id(self, host):
        """A host without volumes may return as a new agent, which ends its former one."""
        listed = [it for it in ask("agent list") if it["hostname"] == host]
        found = [it["id"] for it in listed if it["presence"] == "HERE"]
        # The masters may not have noticed yet that the former process has ended.
        require(found == [self.registered_as(host)], f"{host} has the connected agents {found}")
        self.dead |= {it["id"] for it in listed} - set(found)
        self.agent_ids[host] = found[0]

    def require_absence(self, host, is_lost):
        self.tick()
        listed = [it for it in ask("agent list") if it["hostname"] == host]
        kinds = {hosts.absence(it) for it in listed} - {"lost", "planned"}
        require(kinds <= (set() if is_lost else {"brief"}), f"the absence of {host} is {kinds}")

    def await_replication(self, host):
        """Waits until a master has the calls that are acknowledged by now."""
        wanted = max(it.get("matched") or 0 for it in ask("server list"))

        def look():
            stored = self.servers().get(host, {}).get("matched") or 0
            require(stored >= wanted, f"{host} has {stored} of {wanted} entries")

        until(look)

    def end_round(self):
        self.save_masters()
        self.data.end_round()
        self.earlier_disks |= self.new_disks
        self.new_disks.clear()
        self.reverted.clear()
        self.are_masters_reverted = False
        self.has_left_release = self.can_upgrade
        self.timers.known, self.lacks_plain = list(self.masters), False
        if self.hidden:
            raise Violation(f"volumes were created below a mount point: {self.hidden}")
        for file in Path().glob("*.log"):
            require_no_internal_error(file.name, file.read_text(errors="replace"))
