"""The cluster of healing.py: the host of `owners.py` with a member of etcd, clients that keep
writing, an IPMI controller for each agent, and the package's timer on two further hosts.
"""

import base64
import itertools
import json
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import hosts
import installed
from controllers import Controller
from databases import request
from deployment import JOINED, NEW_MASTERS
from hosts import Failed, holdfast, query, require, until
from installed import ROOT, run
from owners import WORK_DIR, SharedHost

Json = dict[str, Any]
BRIDGE, LAST_AGENT, TIMERS = "192.0.2.254", "192.0.2.7", NEW_MASTERS[:2]
IPMI = "/usr/local/bin/holdfast-power-ipmi"
# The seconds between two runs of a timer. The package's period is a minute.
PERIOD = 3


class Loop(threading.Thread):
    """Repeats an action that may fail."""

    def __init__(self, action: Callable[[], object], pause: float) -> None:
        super().__init__(daemon=True)
        self.action, self.pause, self.ended = action, pause, threading.Event()
        self.start()

    def run(self) -> None:
        while not self.ended.wait(self.pause):
            with suppress(Failed):
                self.action()


class Writer:
    """Records the time at which each write was acknowledged."""

    def __init__(self, write: Callable[[int], object]) -> None:
        self.write, self.keys = write, itertools.count()
        self.done: dict[int, float] = {}
        Loop(self.step, 0.5)

    def step(self) -> None:
        key = next(self.keys)
        self.write(key)
        self.done[key] = time.monotonic()

    def await_write(self) -> None:
        unused = next(self.keys)
        until(lambda: require(max(self.done.copy(), default=0) > unused, "nothing is written"))

    def lost(self, read: Callable[[], list[int]]) -> set[int]:
        return set(self.done.copy()) - set(until(read))


def instances(service: str) -> list[Json]:
    return list(query(f"service inspect {service}")["instances"])


def hosts_running(program: str) -> int:
    networks = set()
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (folder / "comm").read_text().strip() == program:
                networks.add((folder / "ns/net").readlink())
    return len(networks)


def start_heal(flags: str) -> subprocess.Popen[bytes]:
    words = ["./holdfast", "heal", *flags.split(), "-o", "json"]
    environment = os.environ | {"HOLDFAST_CONTEXT": "healer"}
    return subprocess.Popen(words, env=environment, stdout=subprocess.PIPE)


def last_step(process: subprocess.Popen[bytes]) -> Json:
    printed = process.communicate(timeout=hosts.DEADLINE)[0]
    require(printed, f"{process.args} printed no steps")
    step = json.loads(printed)["steps"][-1]
    status = int(step["step"] in ("refused", "failed"))
    require(process.returncode == status, f"exit code {process.returncode} after {step}")
    return dict(step)


class Healed(SharedHost):
    timeout = 15

    def __init__(self, masters: int) -> None:
        super().__init__(WORK_DIR)
        del self.masters[masters:]
        installed.add(LAST_AGENT)
        for host in JOINED, LAST_AGENT:
            installed.mount_disk(host, at=WORK_DIR)
            self.agents.append(host)
        self.controllers = {it: Controller(BRIDGE, partial(self.switch, it)) for it in self.agents}
        self.controller = self.controllers[self.host]
        # The faults that outlast a power cycle: "dead" or "partition".
        self.faults: dict[str, str] = {}
        self.switched: dict[str, float] = {}
        self.duplicates: set[str] = set()
        os.environ["PGCONNECT_TIMEOUT"] = "3"

    def switch(self, host: str, state: str) -> None:
        self.switched[state] = time.monotonic()
        if state == "off":
            self.power_off(host)
        elif host not in self.faults:
            self.power_on(host)
        elif self.faults[host] == "partition":
            self.run_on(host, "systemctl start holdfast-agent")

    def hang(self, host: str) -> None:
        hosts.unplug(host)
        hosts.send(signal.SIGSTOP, hosts.processes(host))

    def require_cycled(self, *cycled: str) -> None:
        """Since the last call, these hosts must have had one power cycle, and the others none."""
        found = {host: it.take_requests() for host, it in self.controllers.items()}
        require(found == {it: ["off", "on"] * (it in cycled) for it in found}, found)

    def deploy(self, init_flags: str = "") -> None:
        # This timeout applies if most agents take over a ping timeout to find a new leader.
        super().deploy(f"{init_flags} --master-flag agent-reregister-timeout=45secs")

    def start(self) -> None:
        super().start()
        text = (ROOT / "examples/etcd.yaml").read_text() + "user: nobody\n"
        text = text.replace("cpus: 0.5", "cpus: 0.25").replace("min_ready: 10s", "min_ready: 1s")
        holdfast(f"agent deactivate {LAST_AGENT} --wait")
        holdfast("service apply -f - --wait", input=text)
        holdfast(f"agent reactivate {LAST_AGENT} --wait")
        members = {it["host"]: it for it in instances("etcd")}
        self.member = members[self.host]["name"]
        self.postgres.sql("create table stream (key int primary key)")
        self.rows = Writer(self.write_row)
        self.keys = Writer(partial(self.write_key, members[self.spare]))
        Path("orders.acknowledged").touch()
        Path("orders.acknowledged").chmod(0o666)
        self.watch = Loop(self.find_duplicates, 0.3)

    def set_up_healing(self) -> None:
        holdfast("principal create healer --heal --file heal.toml")
        holdfast("context import heal.toml")
        self.write_controllers(self.controllers)
        for host in TIMERS:
            run(None, f"scp -p heal.toml root@{host}:/etc/holdfast/")

    @staticmethod
    def write_controllers(controllers: dict[str, Controller], options: str = "") -> None:
        for root in "/", *(f"/run/hosts/{it}" for it in TIMERS):
            file = Path(root, "etc/holdfast/power.conf")
            file.touch(0o600)
            file.write_text("".join(it.line(host, options) for host, it in controllers.items()))

    @contextmanager
    def timers(self, after: int) -> Iterator[None]:
        unit = Path("holdfast-heal.service")
        flags = f"--after {after}s --cycle {IPMI} --recover postgres=2h"
        text = (ROOT / "packaging/systemd" / unit).read_text()
        unit.write_text(f'{text}Environment="HEAL_FLAGS={flags}"\n')
        loops = [Loop(lambda it=it: installed.start(it, unit).wait(), PERIOD) for it in TIMERS]
        yield
        for loop in loops:
            loop.ended.set()
        for loop in loops:
            loop.join()

    def find_duplicates(self) -> None:
        limits = {"postgres": 1, "etcd": 3}
        self.duplicates |= {it for it, limit in limits.items() if hosts_running(it) > limit}

    def write_row(self, key: int) -> None:
        self.postgres.sql(f"insert into stream values ({key})", timeout=5)

    @staticmethod
    def etcd(member: Json, call: str, **body: str) -> Any:
        return request(member["host"], member["ports"]["client"], f"/v3/{call}", body)

    def write_key(self, member: Json, key: int) -> None:
        self.etcd(member, "kv/put", key=base64.b64encode(b"%d" % key).decode())

    def read_keys(self, member: Json) -> list[int]:
        found = self.etcd(member, "kv/range", key="AA==", range_end="AA==")["kvs"]
        return [int(base64.b64decode(it["key"])) for it in found]

    def lost_rows(self) -> set[int]:
        until(self.postgres.locate)
        self.rows.await_write()
        return self.rows.lost(lambda: list(map(int, self.postgres.sql("table stream").split())))

    def write_orders(self) -> None:
        """Starts a task that writes to the declared volume until the next power cut."""
        file = Path("orders.acknowledged").resolve()
        size = file.stat().st_size
        script = (
            "cd orders; while sleep 0.5; do "
            f"it=$(date +%s%N); echo $it >> stream; sync stream .; echo $it >> {file}; done"
        )
        flags = f"--volume {self.declared.volume} --user nobody --cpus 0.1".split()
        with Path("orders.log").open("a") as log:
            words = ["./holdfast", "run", *flags, "--", "sh", "-ec", script]
            subprocess.Popen(words, stdout=log, stderr=log)
        until(lambda: require(file.stat().st_size > size, "the task does not write"))

    def await_services(self, is_home: bool) -> None:
        """Waits until all instances are healthy, with the affected ones on or off their host."""

        def look() -> None:
            found = instances("postgres") + instances("etcd")
            require(all(it["state"] == "running" and it["healthy"] for it in found), found)
            require(sum(it["host"] == self.host for it in found) == 2 * is_home, found)

        until(look)

    def check_etcd(self) -> None:
        def require_voters(member: Json) -> None:
            found = self.etcd(member, "cluster/member/list")["members"]
            require([it.get("isLearner") for it in found] == [None] * 3, found)

        self.keys.await_write()
        for member in instances("etcd"):
            until(partial(require_voters, member))
            lost = self.keys.lost(partial(self.read_keys, member))
            require(not lost, f"{member['name']} has lost {lost}")

    def require_no_duplicates(self) -> None:
        self.ledger.journal.read()
        require(self.watch.is_alive() and not self.duplicates, f"{self.duplicates} ran twice")

    def check_all(self) -> None:
        self.await_services(is_home=True)
        self.check_etcd()
        lost = self.lost_rows()
        require(not lost, f"PostgreSQL has lost {lost}")
        stored = until(lambda: self.declared.shell("touch stream; cat stream")).split()
        missing = set(Path("orders.acknowledged").read_text().split()) - set(stored)
        require(not missing, f"the declared volume has lost {missing}")
        self.check_owners()
        self.require_no_duplicates()
