"""Maintains a cluster without the directory of `init`, under writes and with a framework's task.

`new` replaces every master by token, rotates the CA and the secrets' key, and changes all masters'
addresses. `converted` does the same to a cluster that 0.5.0 set up. No write may be lost, and no
task may restart. `expiry` runs with one-minute certificates, and starts after they have expired.
In `shared-name`, Prometheus follows the replacement of all masters with its first files.
"""

import base64
import itertools
import json
import re
import secrets
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

import hosts
from deployment import JOINED, PROMETHEUS, Deployment, ask, expect, run_steps
from hosts import Failed, holdfast, query, require, until
from installed import run
from keeper import Keeper
from manual import FIRST_AGENTS, blocks, enter
from soak.journal import Journal

MOVED_MASTERS = ["192.0.2.31", "192.0.2.32", "192.0.2.33"]
SHARED_NAME = "masters.test"
KEY_FILE = "/etc/holdfast/master/secrets.key"
PASSWORD = "set on the first day"
RUN_SECONDS, OFF_SECONDS = 600, 180
SERVICE = """\
name: {name}
role: db
user: nobody
command: exec sleep infinity
resources: {{cpus: 0.01, mem: 16MiB}}
env: {{PASSWORD: {{secret: password}}}}
"""


class Writer(threading.Thread):
    """Stores one secret after another, so that each write also needs the leader's key."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.acknowledged: list[str] = []
        self.errors: list[str] = []

    def run(self) -> None:
        for number in itertools.count():
            try:
                holdfast(f"secret set w{number} --role writer --from-file -", input="value")
                self.acknowledged.append(f"w{number}")
            except Failed as error:
                self.errors.append(str(error))
            time.sleep(0.5)

    def check(self) -> None:
        count = len(self.acknowledged)
        until(lambda: require(len(self.acknowledged) > count, f"no writes: {self.errors[-1:]}"))
        lost = set(self.acknowledged) - {it["name"] for it in query("secret list")}
        require(not lost, f"acknowledged writes are lost: {lost}")


def install(program: str) -> None:
    """Replaces the binary of all hosts. Running processes keep theirs."""
    hosts.shell(f"ln -f {program} holdfast; ln -f {program} bin/holdfast")


def certificate_end(address: str, authorities: str) -> float:
    """Returns the end of the certificate at an address, after OpenSSL has verified its chain."""
    host, port = address.split(":")
    context = ssl.create_default_context(cadata=authorities)
    try:
        plain = socket.create_connection((host, int(port)), hosts.DEADLINE)
        with context.wrap_socket(plain, server_hostname=host) as stream:
            return ssl.cert_time_to_seconds(str((stream.getpeercert() or {})["notAfter"]))
    except OSError as error:
        raise Failed(f"{address}: {error}") from error


class Cluster(Deployment):
    def __init__(self, certificate_flags: str) -> None:
        super().__init__()
        self.certificate_flags = certificate_flags
        self.writer = Writer()
        self.readers = itertools.count()
        # The last samples from before a restart of Prometheus stay visible for five minutes.
        self.restarted = 0.0

    def addresses(self, kind: str) -> list[str]:
        group, port = (self.masters, 5050) if kind == "master" else (self.agents, 5051)
        return [f"{host}:{port}" for host in group]

    def processes(self) -> list[tuple[str, str]]:
        return [(it, "master") for it in self.masters] + [(it, "agent") for it in self.agents]

    def certificate_ends(self) -> list[float]:
        authorities = holdfast("ca export")
        addresses = self.addresses("master") + self.addresses("agent")
        return [certificate_end(it, authorities) for it in addresses]

    def keeper_flags(self) -> list[str]:
        shutil.copy(query("context show")["tls-ca"], "keeper-ca.pem")
        return [
            f"--master={','.join(self.addresses('master'))}",
            "--credential=config/holdfast/imported/ledger.json",
            "--tls-ca=keeper-ca.pem",
        ]

    def update_keeper(self) -> None:
        """Restarts the scheduler with the current CA and masters. It must find its task."""
        self.keeper.flags, offset = self.keeper_flags(), len(self.keeper.log.read_text())
        self.keeper.restart()
        until(lambda: require("TASK_RUNNING" in self.keeper.log.read_text()[offset:], "no status"))

    def read_secret(self) -> None:
        """Only a new instance makes the leader decrypt the secret."""
        name = f"reader{next(self.readers)}"
        holdfast("service apply -f - --wait", input=SERVICE.format(name=name))
        found = holdfast(f"task exec {name}-0 -- printenv PASSWORD")
        require(found == f"{PASSWORD}\n", f"the secret is {found!r}")

    def check_work(self) -> None:
        until(self.require_health)
        self.writer.check()
        until(self.keeper.check)
        rows = self.keeper.latest().count
        until(lambda: require(self.keeper.latest().count > rows, "the task does not write"))
        require(self.running_tasks() == self.tasks, f"one of {self.tasks} has restarted")
        self.read_secret()

    def running_tasks(self) -> tuple[str, str]:
        return self.keeper.latest().id, query("service inspect reader0")["instances"][0]["task_id"]

    def restart_prometheus(self) -> None:
        self.prometheus.terminate()
        self.prometheus.wait(hosts.DEADLINE)
        self.restarted = time.time()
        self.start_prometheus()

    def check_scrapes(self, *alerts: str) -> None:
        now = time.time()
        for kind in "master", "agent":
            up = f'up{{job="holdfast-{kind}"}}'
            expect(f"{up} == 1 and timestamp({up}) > {now}", "instance", self.addresses(kind))
        expect(f"timestamp(holdfast:members) > {now}", "instance", self.addresses("master"))
        # These two report the past, in which the test has stopped masters on a busy machine.
        present = 'ALERTS{alertname!~"HoldfastElections|HoldfastLeaderGaveWay"}'
        expect(f"timestamp({present}) > {self.restarted}", "alertname", list(alerts))

    def start(self, init_flags: str = "") -> None:
        self.deploy(f"{self.certificate_flags} {init_flags}")
        token = holdfast(f"token create {self.certificate_flags}").strip()
        run(JOINED, f"holdfast join {self.masters[0]} --token {token}")
        self.run_on(JOINED, "systemctl enable --now holdfast-agent")
        self.agents.append(JOINED)
        until(self.require_health)
        holdfast("secret set password --role db --from-file -", input=PASSWORD)
        self.read_secret()
        Path("ledger.toml").write_text(holdfast("principal create ledger --role ledger"))
        holdfast("context import ledger.toml")
        journal = Journal(Path("ledger.journal").resolve())
        self.keeper = Keeper("ledger", journal, self.keeper_flags())
        until(self.keeper.check)
        self.tasks = self.running_tasks()
        self.writer.start()
        self.writer.check()

    def start_the_release(self) -> None:
        hosts.shell("ln holdfast current")
        install("release")
        self.start()

    def restart_each(self, *kinds: str) -> None:
        def require_back(host: str, kind: str) -> None:
            address = next(it for it in self.addresses(kind) if it.startswith(f"{host}:"))
            path = "ready" if kind == "master" else "health"
            run(None, f"curl -fsS --noproxy '*' --cacert keeper-ca.pem https://{address}/{path}")

        for host, kind in (it for it in self.processes() if it[1] in kinds):
            self.run_on(host, f"systemctl restart holdfast-{kind}")
            until(partial(require_back, host, kind))

    def upgrade(self) -> None:
        install("current")
        self.restart_each("master", "agent")
        self.check_work()

    def convert(self) -> None:
        holdfast("upgrade finish")
        steps = holdfast("init convert --out production")
        (copy,) = re.findall(r"rsync .*/etc/holdfast/", steps)
        for host in *self.masters, *FIRST_AGENTS:
            run(None, copy.replace("HOST", host))
        self.follow("chown -R holdfast: /etc/holdfast/master* # on each master")
        self.restart_each("master")
        holdfast("context import production/clients/context.toml")
        self.set_up_prometheus()
        self.check_work()

    def delete_the_directory(self) -> None:
        shutil.rmtree("production")
        self.check_work()
        self.check_scrapes()

    def replace_by_token(self, index: int) -> None:
        self.replace(index)
        self.check_work()

    def replace_a_running_master(self) -> None:
        self.replace_by_token(0)
        self.check_scrapes()

    def replace_a_dead_master(self) -> None:
        self.units[self.masters[1], "holdfast-master"].kill()
        expect('ALERTS{alertname="HoldfastMasterDown"}', "instance", [f"{self.masters[1]}:5050"])
        self.replace_by_token(1)
        self.check_scrapes("HoldfastDiscoveryAtRisk")
        # With the same files, a restart also ends the targets of the removed masters.
        self.restart_prometheus()
        self.check_scrapes("HoldfastDiscoveryAtRisk")
        down = ask(f"up == 0 and timestamp(up) > {self.restarted}")
        require(not down, f"targets are down: {down}")

    def replace_the_third_master(self) -> None:
        self.update_prometheus()
        self.replace_by_token(2)
        self.check_scrapes()

    def publish_the_name(self) -> None:
        lines = [f"{host} {SHARED_NAME}\n" for host in self.masters]
        Path("names").write_text("".join(["127.0.0.1 localhost\n", *lines]))

    def start_with_a_shared_name(self) -> None:
        self.publish_the_name()
        hosts.shell("mount --bind names /etc/hosts")
        # The running one has its own copy of the mounts.
        self.restart_prometheus()
        self.start(f"--api-name {SHARED_NAME}")

    def replace_all_behind_the_name(self) -> None:
        for index in range(len(self.masters)):
            self.replace_by_token(index)
            self.publish_the_name()
        # The framework knows only the old addresses, and would raise an alert after five minutes.
        self.update_keeper()
        self.check_scrapes()
        expect("up == 0", "instance", [])

    def replace_the_secret_of_monitor(self) -> None:
        secret = secrets.token_hex(24)
        hashed = holdfast("auth hash", input=f"{secret}\n").strip()
        for host, _ in self.processes():
            for path in Path("/run/hosts", host, "etc/holdfast").rglob("credentials.json"):
                file = json.loads(path.read_text())
                entry = next(it for it in file["credentials"] if it["principal"] == "monitor")
                entry["secret"] = hashed
                path.write_text(json.dumps(file))
        self.restart_each("master", "agent")
        run(PROMETHEUS, f"echo {secret} > /etc/prometheus/holdfast/monitor.secret")
        self.check_scrapes()

    def rotate_the_ca(self) -> None:
        old, absent, log = holdfast("ca export"), self.keeper.latest().host, Path("rotation.log")
        errors = len(self.writer.errors)
        self.run_on(absent, "systemctl stop holdfast-agent")
        with log.open("w") as file:
            rotation = subprocess.Popen(["./holdfast", "ca", "rotate", "--yes"], stderr=file)
        until(lambda: require(absent in log.read_text(), f"{absent} is not named"))
        self.writer.check()
        require(rotation.poll() is None, "the rotation has not waited")
        self.run_on(absent, "systemctl start holdfast-agent")
        until(lambda: require(rotation.poll() is not None, "the rotation still waits"))
        require(rotation.returncode == 0, "the rotation has failed")
        require(old.strip() not in holdfast("ca export"), "the old CA is still trusted")
        self.certificate_ends()
        self.update_prometheus()
        self.update_keeper()
        self.check_work()
        require(len(self.writer.errors) == errors, self.writer.errors[errors:])
        self.check_scrapes()

    def change_addresses(self) -> None:
        """Each master still runs at its old, disconnected address until the manual restarts it."""
        ids = sorted(it["id"] for it in query("server list"))
        steps = blocks("operate/masters.md#Change addresses")
        before, on_masters, on_client = (
            re.sub(r"(\d)=", lambda it: f"{ids[int(it[1]) - 1]}=", step)
            for step in (it.replace("10.1.0.", "192.0.2.3") for it in steps)
        )
        self.follow(before)
        for old, new in zip(self.masters, MOVED_MASTERS, strict=True):
            hosts.unplug(old)
            hosts.connect(new)
            Path("/run/hosts", old).rename(f"/run/hosts/{new}")
            self.units[new, "holdfast-master"] = self.units.pop((old, "holdfast-master"))
        self.masters = list(MOVED_MASTERS)
        for host in self.masters:
            for line in on_masters.strip().splitlines():
                self.run_on(host, line)
        self.follow(on_client)
        until(self.require_voters)
        self.update_prometheus()
        self.update_keeper()
        self.check_work()
        self.check_scrapes()

    def write_keys(self, *keys: str) -> None:
        for host in self.masters:
            write = f"printf '%s\\n' {' '.join(keys)} > {KEY_FILE}.new"
            run(host, f"cp -p {KEY_FILE} {KEY_FILE}.new; {write}; mv {KEY_FILE}.new {KEY_FILE}")

    def require_needed(self, key: str) -> None:
        for host in self.masters:
            found = re.findall(r"\w{64}", run(host, f"cat {KEY_FILE}.needed"))
            require(found == [key], f"{host} keeps other keys than the needed one")

    def overwrite_and_rotate_the_key(self) -> None:
        old, new = run(self.masters[0], f"cat {KEY_FILE}").strip(), secrets.token_hex(32)
        until(lambda: self.require_needed(old))
        self.write_keys(new)
        self.follow("systemctl restart holdfast-master # on each master")

        def remedy() -> str:
            report = run(None, "holdfast doctor -o json || true")
            found = re.findall(r"run on its host: (cat \S+ >> [\w/.]+)", report)
            require(len(found) >= len(self.masters), report)
            return str(found[0])

        self.follow(f"{until(remedy)} # on each master")
        self.check_work()
        holdfast("secret rekey")
        until(lambda: self.require_needed(new))
        self.write_keys(new)
        self.check_work()

    def look_for_keys(self) -> None:
        """No master's key may be in a bundle, a backup, a work directory, a log or on an agent."""
        holdfast(f"debug bundle --out bundle.tar.gz --agent {JOINED}")
        holdfast("snapshot save masters.snap")
        hosts.shell("gunzip bundle.tar.gz")
        keys: dict[bytes, Path] = {}
        for path in filter(Path.is_file, Path("/run/hosts").glob("*/etc/holdfast/master/**/*")):
            text = path.read_text()
            for body in re.findall(r"BEGIN PRIVATE KEY-----\n([^-]+)", text):
                # A key's first line ends within its private part.
                keys[body[:64].encode()] = keys[base64.b64decode(body)] = path
            for key in re.findall(r"\w{64}", text if "secrets.key" in path.name else ""):
                keys[key.encode()] = keys[bytes.fromhex(key)] = path
        names = {it.name for it in keys.values()}
        require({"issuer-key.pem", "peer-issuer-key.pem"} <= names, f"found only {names}")
        places = [Path("bundle.tar"), Path("masters.snap"), *Path().glob("*.log")]
        for pattern in "var/lib/holdfast/master", "mnt/master-backups", "etc/holdfast/agent":
            places += Path("/run/hosts").glob(f"*/{pattern}/**/*")
        for place in filter(Path.is_file, places):
            with suppress(FileNotFoundError):
                content = place.read_bytes()
                found = [path for key, path in keys.items() if key in content]
                require(not found, f"{place} has the keys of {found}")

    def run_for_ten_minutes(self) -> None:
        end = time.monotonic() + RUN_SECONDS
        while time.monotonic() < end:
            require(max(self.certificate_ends()) < time.time() + 62, "a certificate lasts longer")
            time.sleep(5)
        # A busy machine may cause timeouts.
        require("certificate" not in str(self.writer.errors), self.writer.errors)
        self.check_work()
        self.check_scrapes()

    def start_after_the_expiry(self) -> None:
        hosts.send(signal.SIGKILL, [it.pid for it in self.units.values()])
        time.sleep(OFF_SECONDS)
        expect('ALERTS{alertname="HoldfastNoLeader"}', "alertstate", ["firing"])
        for host, kind in self.processes():
            self.run_on(host, f"systemctl start holdfast-{kind}")
        until(self.certificate_ends)
        self.check_work()
        self.check_scrapes()


def main(folder: str, scenario: str) -> None:
    enter(folder)
    it = Cluster("--certificate-ttl 1m" if scenario == "expiry" else "")
    maintenance = [
        it.delete_the_directory,
        it.replace_a_running_master,
        it.replace_a_dead_master,
        it.replace_the_third_master,
        it.rotate_the_ca,
        it.change_addresses,
        it.overwrite_and_rotate_the_key,
        it.look_for_keys,
    ]
    expiry = [it.delete_the_directory, it.run_for_ten_minutes, it.start_after_the_expiry]
    scenarios = {
        "new": [it.start, *maintenance],
        "converted": [it.start_the_release, it.upgrade, it.convert, *maintenance],
        "expiry": [it.start, *expiry],
        "shared-name": [
            it.start_with_a_shared_name,
            it.delete_the_directory,
            it.replace_all_behind_the_name,
            it.replace_the_secret_of_monitor,
        ],
    }
    require(scenario in scenarios, f"expected one of {', '.join(scenarios)}, not '{scenario}'")
    run_steps(scenario, *scenarios[scenario])
    print(f"{len(it.writer.acknowledged)} writes acknowledged, {len(it.writer.errors)} failed")


if __name__ == "__main__":
    main(sys.argv[1], "".join(sys.argv[3:4]))
