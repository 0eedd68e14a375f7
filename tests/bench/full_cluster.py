#!/usr/bin/env python3
"""Checks that a full cluster keeps working. Times are printed, but do not decide the result.

checks:
  flood    a team's clients cause no election among emulated agents and their reservations, and an
           operator's calls succeed meanwhile; needs wrk
  volumes  an agent with many volumes restarts, reports their usage, and runs a task and a service
           of their role
"""

import argparse
import getpass
import json
import secrets
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().with_name("vs-etcd")))

from deployed import ROLE, Caller, Deployed, Json, call, until
from load import BenchError, output

# wrk gets the calls for these agents as its arguments.
FLOODED_AGENTS = 100


@contextmanager
def timed(step: str) -> Iterator[None]:
    begin = time.monotonic()
    yield
    print(f"{step}: {time.monotonic() - begin:.1f} s", flush=True)


@contextmanager
def emulated_cluster(flags: argparse.Namespace, folder: Path) -> Iterator[Caller]:
    """Runs masters that authenticate clients. Emulated agents do not support TLS."""
    login = {"principal": "operator", "secret": secrets.token_hex()}
    credentials, place = folder / "credentials.json", f"--dir={folder}/cluster"
    credentials.write_text(json.dumps({"credentials": [login]}))
    secured = [f"--master-flag=credentials={credentials}", "--master-flag=authenticate-http"]
    output(flags.holdfast, "dev", "--detach", "--agents=0", f"--port={flags.port}", place, *secured)
    with ExitStack() as stack:
        stack.callback(output, flags.holdfast, "dev", "stop", place)
        swarm = ["bench", "agents", place, f"--count={flags.agents}", "--idle=86400"]
        stack.callback(stack.enter_context(subprocess.Popen([flags.holdfast, *swarm])).terminate)
        masters = [f"127.0.0.1:{flags.port + member}" for member in range(3)]
        yield Caller(flags.holdfast, masters, login["principal"], login["secret"])


def flood(flags: argparse.Namespace, folder: Path) -> None:
    with ThreadPoolExecutor(16) as pool, emulated_cluster(flags, folder) as operator:
        agents, team = operator.agents(flags.agents), operator.create_team()
        leader, flooded = operator.leader(), agents[:FLOODED_AGENTS]
        share = [operator.reserved("mem", 1, n) for n in range(flags.reservations // len(agents))]
        with timed(f"{len(share) * len(agents)} reservations"):
            list(
                pool.map(
                    lambda it: operator.confirm(leader, "reserve_resources", it, share), agents
                )
            )
        team.prepare_load(flooded)
        leader = operator.leader()
        term, delays = operator.servers()[leader]["term"], []
        running = pool.submit(team.load, leader, flooded, flags.clients, flags.seconds)
        probe = call("reserve_resources", agents[0], [operator.reserved("mem", 0.001)])
        while not running.done():
            begin = time.monotonic()
            operator.request(leader, "/api/v1", probe)
            delays.append((time.monotonic() - begin) * 1000)
            time.sleep(0.2)
        load, terms = running.result(), [server["term"] for server in operator.servers()]
    print(f"team: {load.calls} calls accepted and {load.failed} failed in {load.seconds:.0f} s")
    median, worst = statistics.median(delays), max(delays)
    print(f"operator: {len(delays)} calls accepted, median {median:.0f} ms, worst {worst:.0f} ms")
    if set(terms) != {term}:
        raise BenchError(f"the term was {term}, and the masters now have {terms}")
    if load.calls <= load.failed:
        raise BenchError("most of the team's calls failed")
    print(f"no election; the term is still {term}")


def volume(caller: Caller, name: str) -> Json:
    disk = {
        "persistence": {"id": name, "principal": caller.principal},
        "volume": {"container_path": "data", "mode": "RW"},
    }
    return {**caller.reserved("disk", 1), "disk": disk}


def volumes(flags: argparse.Namespace, folder: Path) -> None:
    with closing(Deployed(folder / "cluster", flags.port, flags.holdfast, agents=1)) as cluster:
        cluster.start()
        operator, (agent,), count = cluster.operator, cluster.agents, flags.volumes
        with timed(f"{count} volumes"):
            disk, created = (
                operator.reserved("disk", count),
                [volume(operator, f"v{n}") for n in range(count)],
            )
            operator.confirm(cluster.leader(), "reserve_resources", agent, [disk])
            operator.confirm(cluster.leader(), "create_volumes", agent, created)

        def measured() -> int:
            listed = json.loads(operator.cli("volume", "list", "-o", "json"))
            return sum(it["used_mb"] is not None for it in listed)

        cluster.kill(3)
        until("the leader to drop the agent's usage", lambda: measured() == 0)
        with timed("restart of the agent"):
            cluster.spawn(3)
            operator.agents(1)
        with timed("usage of all volumes"):
            until("the usage of all volumes", lambda: measured() == count)
        for place in f"--role={ROLE}", "--volume=v0":
            with timed(f"holdfast run {place}"):
                operator.cli(
                    "run",
                    place,
                    f"--user={getpass.getuser()}",
                    "--pending-timeout=120s",
                    "--",
                    "true",
                )
        service = {
            "name": "db",
            "role": ROLE,
            "user": getpass.getuser(),
            "command": "touch data/started && exec sleep 3600",
            "resources": {"cpus": 0.1, "mem": "32MiB"},
            "volumes": [{"name": "data", "size": "16MiB"}],
            "health": {"command": "test -e data/started"},
        }
        (folder / "db.json").write_text(json.dumps(service))
        with timed("a ready service"):
            operator.cli("service", "apply", "-f", folder / "db.json", "--wait", "--timeout=120s")


def main() -> None:
    checks = {"flood": flood, "volumes": volumes}
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("holdfast", help="the binary")
    parser.add_argument("check", choices=checks)
    for name, default, text in [
        ("--port", 17050, "first port of the cluster"),
        ("--agents", 2000, "flood: emulated agents"),
        ("--reservations", 20_000, "flood: reservations in the team's role"),
        ("--clients", 512, "flood: the team's connections"),
        ("--seconds", 300, "flood: duration"),
        ("--volumes", 10_000, "volumes: their number"),
    ]:
        parser.add_argument(name, type=int, default=default, help=f"{text} [default: {default}]")
    flags = parser.parse_args()
    # Like Ctrl-C, SIGTERM then stops the cluster.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="full-cluster-") as folder:
        try:
            checks[flags.check](flags, Path(folder))
        except (BenchError, OSError) as error:
            sys.exit(f"{flags.check}: {error}")


if __name__ == "__main__":
    main()
