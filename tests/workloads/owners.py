"""The three kinds of owners of a volume, on one host of a cluster that follows the manual.

Each owner's `check` waits until it serves, fails if it has lost a write, and writes again.
"""

import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import Any

import hosts
import installed
from deployment import Deployment
from hosts import holdfast, output, query, require, until
from installed import ROOT
from keeper import Keeper
from manual import FIRST_AGENTS, blocks
from soak.journal import Journal

PASSWORD = "set-on-the-first-day"
# The two places for an agent's data disk.
WORK_DIR, PATH_DISK = "/var/lib/holdfast/agent", "/mnt/data"
# An absent agent is lost after this many seconds.
TIMEOUT = 30


class Postgres:
    """The example service, with `keys` added to its file."""

    volume = "postgres-0-data"

    def __init__(self, keys: str = "") -> None:
        self.rows = 0
        text = (ROOT / "examples/postgres.yaml").read_text().replace("cpus: 1,", "cpus: 0.25,")
        holdfast("secret set postgres-password --role db --from-file -", input=PASSWORD)
        holdfast("service apply -f - --wait", input=text + keys)
        self.locate()
        self.sql("create table rows (number int primary key)")

    def locate(self) -> None:
        self.host, self.port = holdfast("task exec postgres-0 -- printenv PGHOST PGPORT").split()

    def sql(self, text: str, timeout: float | None = None) -> str:
        """Needs no master."""
        words = "psql", "-XAt", "-h", self.host, "-p", self.port, "-U", "postgres", "-c", text
        environment = os.environ | {"PGPASSWORD": PASSWORD}
        return str(output(*words, env=environment, timeout=timeout)).strip()

    def write(self) -> None:
        self.rows += 1
        self.sql(f"insert into rows values ({self.rows})")

    def check(self) -> None:
        until(self.locate)
        found = until(lambda: self.sql("select count(*) from rows"))
        require(found == str(self.rows), f"PostgreSQL has {found} of {self.rows} rows")
        self.write()


class Declared:
    """A protected volume from `holdfast apply`."""

    volume = "orders"

    def __init__(self) -> None:
        self.rows: list[str] = []
        item = {"id": self.volume, "role": "shop", "size": "16MiB", "protected": True}
        Path("desired.json").write_text(json.dumps({"volumes": [item]}))
        holdfast("apply -f desired.json --wait")

    def shell(self, script: str) -> str:
        flags = f"--volume {self.volume} --user nobody --cpus 0.1 --pending-timeout 60s".split()
        return str(output("./holdfast", "run", *flags, "--", "sh", "-ec", f"cd orders; {script}"))

    def check(self) -> None:
        found = until(lambda: self.shell("touch rows; cat rows")).split()
        require(found == self.rows, f"{self.volume} has {found}, not {self.rows}")
        self.rows.append(str(len(self.rows)))
        self.shell(f"echo {self.rows[-1]} >> rows; sync rows .")
        # The file must still describe this volume, and not ask for a new one.
        holdfast("apply -f desired.json --wait")
        (listed,) = query("volume list --field role=shop")
        require(listed["protected"], listed)


class Ledger(Keeper):
    """The example framework, with a principal of its own."""

    volume = "ledger"

    def __init__(self, masters: list[str], *flags: str) -> None:
        Path("ledger.toml").write_text(holdfast("principal create ledger --role ledger"))
        holdfast("context import ledger.toml")
        journal = Journal(Path("ledger.journal").resolve())
        super().__init__(self.volume, journal, [*self.access(masters), *flags])
        self.check()

    @staticmethod
    def access(masters: list[str]) -> list[str]:
        return [
            f"--master={','.join(f'{it}:5050' for it in masters)}",
            "--credential=config/holdfast/imported/ledger.json",
            f"--tls-ca={query('context show')['tls-ca']}",
        ]

    def check(self) -> None:
        until(super().check)
        count = self.latest().count
        until(lambda: require(self.latest().count > count, "the task does not write"))


def findings() -> list[dict[str, Any]]:
    # The exit code is not 0 if there are problems.
    done = subprocess.run(["./holdfast", "doctor", "-o", "json"], capture_output=True, check=False)
    require(done.stdout, f"doctor: {done.stderr!r}")
    return list(json.loads(done.stdout)["findings"])


class SharedHost(Deployment):
    """Both agents have a data disk at `disk`. The first has all owners, and the second has room."""

    timeout = TIMEOUT

    def __init__(self, disk: str) -> None:
        super().__init__()
        self.disk, (self.host, self.spare) = disk, FIRST_AGENTS
        self.disk_sizes = dict.fromkeys(self.agents, 8192)
        for host in self.agents:
            installed.mount_disk(host, at=disk)

    def run_on(self, host: str, command: str) -> None:
        if self.disk == PATH_DISK and "enable --now holdfast-agent" in command:
            self.declare_disk(host)
            with Path("/run/hosts", host, "etc/holdfast/agent.toml").open("a") as file:
                file.write('resources = "file:///etc/holdfast/disks.json"\n')
                file.write('reconfiguration-policy = "additive"\n')
        super().run_on(host, command)

    def declare_disk(self, host: str) -> None:
        disk = hosts.path_disk(PATH_DISK, self.disk_sizes[host])
        Path("/run/hosts", host, "etc/holdfast/disks.json").write_text(json.dumps([disk]))

    def start(self) -> None:
        self.deploy(f"--master-flag agent-ping-timeout={self.timeout // 5}secs")
        self.agent_id = next(it["id"] for it in query("agent list") if it["hostname"] == self.host)
        # Unlike a constraint, this leaves the owners free to move later.
        for other in self.agents[1:]:
            holdfast(f"agent deactivate {other} --wait")
        holdfast("secret set backup-key --role db --from-file -", input="password of the backups")
        self.postgres = Postgres(blocks("backups/backups.md#Setting up")[1] + "  max_pause: 60s\n")
        self.ledger = Ledger(self.masters, *[f"--disk={self.disk}"] * (self.disk == PATH_DISK))
        self.declared = Declared()
        self.owners = self.postgres, self.ledger, self.declared
        roles = Path(f"/run/hosts/{self.host}{self.disk}/volumes/roles")
        stored = {it.name for it in roles.glob("*/*")}
        require(stored == {it.volume for it in self.owners}, f"the data disk has {stored}")
        for other in self.agents[1:]:
            holdfast(f"agent reactivate {other} --wait")
        until(lambda: holdfast("backup create postgres-0 --wait"))
        self.check_owners()

    def check_owners(self) -> None:
        for owner in self.owners:
            owner.check()
        until(self.require_health)

    def power_off(self, host: str = FIRST_AGENTS[0]) -> None:
        """Ends the host's processes without a word to its peers. Its disks keep unsynced writes."""
        hosts.unplug(host)
        agent = self.units[host, "holdfast-agent"]
        agent.kill()
        agent.wait()
        hosts.crash([host])
        hosts.POWER_CUTS[host] += 1
        until(lambda: [output("rmdir", str(it)) for it in hosts.cgroups(host)])

    def power_on(self, host: str = FIRST_AGENTS[0]) -> None:
        hosts.plug(host)
        self.run_on(host, "systemctl start holdfast-agent")

    def erase_system_disk(self) -> None:
        """Deletes all of Holdfast's files on the host that are not on the data disk."""
        root = Path("/run/hosts", self.host)
        shutil.rmtree(root / "etc/holdfast")
        (root / "etc/holdfast").mkdir()
        if self.disk != WORK_DIR:
            shutil.rmtree(root / "var/lib/holdfast")
