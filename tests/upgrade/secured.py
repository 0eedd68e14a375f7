"""Runs a released binary as a cluster with TLS and ACLs, and archives its data. Shared by
`pin-restores`, `pin-teams`, `pin-declared` and `pin-self-managed`."""

import argparse
import hashlib
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from api import Json, until

# Paths, addresses and the host name are stored, so all are neutral. The test uses these addresses.
FOLDER = Path("/tmp/holdfast-release")
HOSTNAME = "release-host"
MASTERS = ["127.0.3.1", "127.0.3.2", "127.0.3.3"]
JOINED_MASTER = "127.0.3.4"
AGENT, JOINED = "127.0.3.11", "127.0.3.12"
# A target must be absolute. This one follows the agent's working directory to the test's folder.
TARGET = "/proc/self/cwd/backups"
SEED = Path(__file__).resolve().parents[1] / "data/restic"
# While the file `hold` exists, a restore hangs after it has written a part of the volume.
RESTIC = """#!/bin/sh
case " $* " in *" restore "*)
    if [ -e {folder}/hold ]; then
        while [ "$1" != --target ]; do shift; done
        echo partial > "$2/partial"
        exec sleep 3600
    fi
esac
exec {folder}/restic "$@"
"""


class Cluster:
    """The processes of the release. Their clock is three years behind, so that whatever can expire
    has already expired in the first test run."""

    def __init__(self, faketime: Path, port: int) -> None:
        self.port, self.peer_port = port, port + 2
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.environment = {
            "PATH": "/usr/bin:/bin",
            "LD_PRELOAD": str(faketime),
            "FAKETIME": "-3y",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
        }
        self.operator: dict[str, str] = {}
        # Further lines for the configuration of each agent.
        self.agent_lines: dict[str, str] = {}

    def cli(self, line: str, text: str = "", check: bool = True) -> str:
        command, environment = ["./holdfast", *line.split()], self.environment | self.operator
        return subprocess.run(
            command, env=environment, input=text, text=True, stdout=subprocess.PIPE, check=check
        ).stdout

    def read(self, line: str) -> Any:
        return json.loads(self.cli(f"{line} -o json", check=False) or "[]")

    def start(self, *hosts: str) -> None:
        for host in hosts:
            kind = "agent" if host in (AGENT, JOINED) else "master"
            command = [FOLDER / "holdfast", kind, f"--config=cluster/hosts/{host}/{kind}.toml"]
            command += [f"--work-dir={FOLDER}/data/{host}"]
            if kind == "agent":
                command += ["--boot-id=release-boot", f"--restic={FOLDER}/held-restic"]
            with open(f"{host}.log", "a") as log:
                self.processes[host] = subprocess.Popen(command, env=self.environment, stderr=log)

    def kill(self, *hosts: str) -> None:
        for host in hosts:
            process = self.processes.pop(host)
            process.kill()
            process.wait()

    def stop_tasks(self, host: str) -> None:
        command = ["./holdfast", "stop-tasks", f"--work-dir={FOLDER}/data/{host}"]
        subprocess.run(command, env=self.environment, check=False)

    def wait_for_agents(self, count: int) -> None:
        def count_active() -> int:
            # An agent that is just registering may be listed without this key.
            return sum(it.get("active", False) for it in self.read("agent list"))

        until("the agents", lambda: count_active() == count)

    def configure_master(self, host: str) -> None:
        config = Path(f"cluster/hosts/{host}/master.toml")
        text = config.read_text().replace(f":{self.port + 1000}", f":{self.peer_port}")
        config.write_text(f'{text}peer-listen = "{host}:{self.peer_port}"\n')

    def configure_agent(self, host: str) -> None:
        with open(f"cluster/hosts/{host}/agent.toml", "a") as config:
            config.write('resources = "cpus:4;mem:4096;disk:256;ports:[31000-32000]"\n')
            config.write(f'backup-dirs = "{FOLDER}/backups"\nbackup-timeout = "1hrs"\n')
            config.write(self.agent_lines.get(host, ""))

    def create(self, flags: str = "") -> None:
        hosts = f"--masters {','.join(MASTERS)} --agents {AGENT}"
        self.cli(f"init --in-place --out cluster --port {self.port} {hosts} {flags}")
        for host in MASTERS:
            self.configure_master(host)
        self.operator = {
            "HOLDFAST_MASTER": ",".join(f"{host}:{self.port}" for host in MASTERS),
            "HOLDFAST_CREDENTIAL": "cluster/clients/operator.json",
            "HOLDFAST_TLS_CA": "cluster/clients/ca.pem",
        }
        self.configure_agent(AGENT)
        self.start(*MASTERS, AGENT)
        self.wait_for_agents(1)

    def join(self) -> None:
        token = self.read(f"token create --host {JOINED} --certificate-ttl 1h")["token"]
        self.cli(f"join {MASTERS[0]}:{self.port} --token {token} --out cluster/hosts/{JOINED}")
        self.configure_agent(JOINED)
        self.start(JOINED)
        self.wait_for_agents(2)

    def add_team(self) -> None:
        """Creates the principal `alice` of the role `db`, and secrets of two roles."""
        self.cli("secret set password --role db --from-file -", "pinned secret")
        self.cli("secret set backup-key --role db --from-file -", "test-password")
        self.cli("secret set hidden --role web --from-file -", "of another team")
        self.add_principal("alice", "--role db")

    def add_principal(self, name: str, flags: str) -> None:
        """Creates a principal, and writes its credential to NAME.json."""
        created = self.read(f"principal create {name} {flags}")
        credential = {key: created[key] for key in ("principal", "secret")}
        Path(f"{name}.json").write_text(json.dumps(credential))

    def write(self, service: str, row: str) -> None:
        self.cli(f"task exec -i {service}-0 -- tee data/row", f"{service} {row}\n")

    def add_service(self, name: str) -> None:
        """Creates a service whose backup has the row `saved`, and whose volume has `later`."""
        # This key opens at once, unlike one from `restic init`.
        keys, key = Path(f"backups/{name}/{name}-0/keys"), (SEED / "key.json").read_bytes()
        keys.mkdir(parents=True)
        (keys / hashlib.sha256(key).hexdigest()).write_bytes(key)
        shutil.copy(SEED / "config", keys.parent)
        definition = {
            "name": name,
            "role": "db",
            "user": "nobody",
            "command": 'echo "$PASSWORD" > password; exec sleep 3600',
            "env": {"PASSWORD": {"secret": "password"}},
            "resources": {"cpus": 0.1, "mem": "32MiB"},
            "volumes": [{"name": "data", "size": "16MiB"}],
            "backup": {"to": TARGET, "password": {"secret": "backup-key"}, "max_pause": "60s"},
        }
        self.cli("service apply -f - --wait", json.dumps(definition))
        self.write(name, "saved")
        self.cli(f"backup create {name}-0 --wait")
        self.write(name, "later")

    def restore_masters(self) -> None:
        """Restores the stopped masters from the file `backup`, and starts the cluster."""
        members = list(enumerate(MASTERS, 1))
        peers = ",".join(f"{number}={host}:{self.peer_port}" for number, host in members)
        for number, host in members:
            work_dir = f"data/{host}"
            shutil.rmtree(work_dir)
            self.cli(f"snapshot restore backup --id {number} --peers {peers} --work-dir {work_dir}")
        self.start(*MASTERS, AGENT, JOINED)

    def pin(self, name: str, reads: list[str]) -> None:
        """Records the output of some commands, kills the cluster, and copies its data."""
        answers: Json = {"reads": {line: self.read(line) for line in reads}}
        self.kill(*self.processes)
        subprocess.run(["cp", "-a", "data", name], check=True)
        # Archives drop extended attributes, so the test puts them back.
        answers["stamps"] = {
            str(path.relative_to("data")): os.getxattr(path, "trusted.holdfast.made").decode()
            for path in sorted(Path("data").glob("*/volumes/roles/*/*"))
        }
        Path(name, "answers.json").write_text(json.dumps(answers, indent=1))


def list_flags(cluster: Cluster) -> str:
    """Returns a line for each man page: the command, a colon, and its flags."""
    cluster.cli("man --dir man")
    lines = []
    for page in Path("man").iterdir():
        text = page.read_text().replace("\\-", "-")
        command = text.split(".SH SYNOPSIS\n\\fB")[1].split("\\fR")[0]
        heads = " ".join(re.findall(r"\.TP\n(\\fB-.*)", text))
        flags = sorted(set(re.findall(r"\\fB(-.*?)\\fR", heads)))
        lines.append(" ".join([f"{command}:", *flags]) + "\n")
    return "".join(sorted(lines))


def main(description: str, port: int, record: Callable[[Cluster], None], paths: list[str]) -> None:
    """Runs `record` on three ports from `port` on, and archives `paths` with the common files."""
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("program", type=Path, help="the released binary")
    parser.add_argument("output", type=Path, help="such as tests/data/release-7a9f6a56")
    flags = parser.parse_args()
    restic = shutil.which("restic")
    faketime = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
    if os.geteuid() != 0 or not restic or not faketime:
        sys.exit("This script needs root, restic and the package libfaketime.")
    if socket.gethostname() != HOSTNAME:
        # In its own network, a script may change the routes.
        prepare = f'hostname {HOSTNAME} && ip link set lo up && exec "$@"'
        os.execvp("unshare", ["unshare", "--uts", "--net", "sh", "-c", prepare, "sh", *sys.argv])
    output, cluster = flags.output.resolve(), Cluster(faketime, port)
    (FOLDER / "backups").mkdir(parents=True)
    shutil.copy(flags.program, FOLDER / "holdfast")
    shutil.copy(restic, FOLDER / "restic")
    os.chdir(FOLDER)
    Path("held-restic").write_text(RESTIC.format(folder=FOLDER))
    Path("held-restic").chmod(0o755)
    try:
        record(cluster)
    finally:
        cluster.kill(*cluster.processes)
        for host in AGENT, JOINED:
            cluster.stop_tasks(host)
    output.mkdir(parents=True, exist_ok=True)
    (output / "flags.txt").write_text(list_flags(cluster))
    names = "cluster", "alice.json", "backup", "backups", *paths
    with tarfile.open(output / "cluster.tar.gz", "w:gz") as archive:
        for name in names:
            # Links in sandboxes name absolute paths.
            archive.add(name, filter=lambda it: it if it.isfile() or it.isdir() else None)
    # After a failure the folder stays, with the logs.
    shutil.rmtree(FOLDER)
