"""The cluster under test, with the state that its operator wants it to have."""

import json
import subprocess
import time
from enum import Enum
from pathlib import Path

import hosts
from hosts import query
from journal import Journal
from keeper import Keeper

SIZES = {"single": 1, "group": 3}
PATH_DISK = "/mnt/data"
TOKEN_PREFIX = "soak-token-"
# A command that is still waiting after this many seconds has an unknown outcome.
COMMAND_TIMEOUT = 45
BEGIN = time.monotonic()

Outcome = Enum("Outcome", "DONE REFUSED UNKNOWN")
OUTCOMES = {0: Outcome.DONE, 3: Outcome.UNKNOWN, 4: Outcome.UNKNOWN, 124: Outcome.UNKNOWN}


def log(text):
    print(f"[{time.monotonic() - BEGIN:5.1f}] {text}")


def members(service):
    """Names the instances that a service has at its largest."""
    return [f"{service}-{index}" for index in range(len(hosts.AGENTS))]


def instances():
    return [instance for service in query("service list") for instance in service["instances"]]


def agent_states():
    return {agent["hostname"]: agent["state"] for agent in query("agent list")}


def open_jobs(except_kind=""):
    """Returns the command group and the id of each job that has not ended."""
    jobs = [("move", it["move_id"], it) for it in query("move list")]
    jobs += [
        ("backup", it["job_id"], it) for it in query("backup jobs") if it["kind"] != except_kind
    ]
    return [(group, number) for group, number, it in jobs if not it.get("ended_at")]


def configure(host, has_path_disk):
    if host in hosts.MASTERS:
        kind, settings = "master", {"agent-ping-timeout": "2secs", "max-agent-ping-timeouts": 3}
    else:
        kind, settings = "agent", {"resources": "cpus:4;mem:1024;disk:4096"}
        settings["backup-dirs"] = str(Path("repositories").resolve())
        if has_path_disk:
            # It shares the host's image, and so its power cuts.
            source = Path(f"cluster/data/{host}/disk").resolve()
            hosts.shell(f"mkdir -p {source} {PATH_DISK}")
            hosts.MOUNTS[host] = f"mount --bind {source} {PATH_DISK}"
            compute = hosts.scalar("cpus", 4), hosts.scalar("mem", 1024)
            settings["resources"] = json.dumps([*compute, hosts.path_disk(PATH_DISK, 4096)])
    with Path(f"cluster/hosts/{host}/{kind}.toml").open("a") as file:
        file.writelines(f"{key} = {json.dumps(value)}\n" for key, value in settings.items())


class Cluster:
    def __init__(self, rng, backup_interval, keeper_flags, has_path_disks):
        self.journal = Journal(Path("journal").resolve())
        self.token = TOKEN_PREFIX + "0"
        self.services = {name: self.definition(name, rng, backup_interval) for name in SIZES}
        # Whether the masters may have other definitions or another token than these.
        self.may_differ = True
        self.faulty_hosts = set()
        # "masters" or "agents", once a step of this round relies on their records.
        self.trusted = None
        # The advised commands that name a lost machine, to run again once all is well.
        self.old_advice = []
        Path("repositories").mkdir()
        hosts.create(lambda host: configure(host, has_path_disks))
        keeper_flags = keeper_flags + [f"--disk={PATH_DISK}"] * has_path_disks
        self.keeper = Keeper("keeper", Journal(Path("keeper.journal").resolve()), keeper_flags)

    def definition(self, name, rng, backup_interval):
        backup = {"to": str(Path("repositories").resolve()), "password": {"secret": "restic"}}
        backup |= {"max_pause": "30s", "keep": {"last": 1}, "every": backup_interval}
        return {
            "name": name,
            "role": "db",
            "user": "nobody",
            "instances": SIZES[name],
            "order": rng.choice(["parallel", "serial"]),
            "placement": {"spread": "agent"},
            "resources": {"cpus": 0.25, "mem": 96},
            "volumes": [{"name": "main", "size": 20}],
            "ports": ["client"],
            "command": Path(__file__).with_name("writer.sh").read_text(),
            "env": {"JOURNAL": str(self.journal.path), "RELEASE": "r0", "TOKEN": {"secret": "api"}},
            "health": {"command": "test -p serving", "timeout": "60s"},
            "backup": backup,
        }

    def attempt(self, command, losses=(), stdin=""):
        """Runs a command that the cluster may refuse. If not refused, it may cause the `losses`."""
        words = command.split() if isinstance(command, str) else command
        # The permission must not cover a start from before the command.
        self.journal.read()
        line = ["timeout", str(COMMAND_TIMEOUT), "./holdfast", *words]
        done = subprocess.run(line, input=stdin, capture_output=True, text=True, check=False)
        outcome = OUTCOMES.get(done.returncode, Outcome.REFUSED)
        reason = " ".join(done.stderr.split())[:300] if done.returncode else ""
        log(f"  {' '.join(words)}: {outcome.name.lower()} {reason}")
        if outcome != Outcome.REFUSED:
            self.journal.allowed_losses.update(losses)
        self.may_differ |= outcome == Outcome.UNKNOWN
        return outcome

    def apply(self, service, **changes):
        definition = self.services[service] | changes
        Path(f"{service}.json").write_text(json.dumps(definition))
        outcome = self.attempt(f"service apply -f {service}.json")
        if outcome != Outcome.REFUSED:
            self.services[service] = definition
        return outcome

    def set_token(self, token):
        outcome = self.attempt("secret set api --role db --from-file -", stdin=token)
        if outcome != Outcome.REFUSED:
            self.token = token
        return outcome

    def insist(self, outcome):
        """Has a command that restores the wanted state made up for, if it did not succeed."""
        self.may_differ |= outcome != Outcome.DONE

    def reapply(self):
        if self.may_differ:
            self.may_differ = False
            self.insist(self.set_token(self.token))
            for service in self.services:
                self.insist(self.apply(service))
                self.insist(self.attempt(f"service start {service}"))

    def may_rely_on(self, side: str) -> bool:
        """Masters and agents get their records back from each other, so one side must keep them."""
        self.trusted = self.trusted or side
        return self.trusted == side

    def wanted(self):
        """Maps each instance that should run to its definition."""
        services = self.services.values()
        return {name: it for it in services for name in members(it["name"])[: it["instances"]]}
