"""Drops the leader's packets in a cluster on separate hosts, and measures how soon each part follows
the next leader. Start it with `tests/workloads/run HOLDFAST silent-leader [ROUNDS [MASTER_FLAG...]]`.
The flags of the fast setting are `--heartbeat-interval=25ms --election-timeout=100ms`. The variants are:

- `killed-leader`: the leader's process gets SIGKILL instead.
- `dead-name-server`: hosts have names, and the first of two name servers goes silent after the setup.
- `filtered-ipv6`: hosts have names, each with a preferred IPv6 address that never answers.
- `young-leader`: the leader has taken over one second before it goes silent.
"""

import base64
import json
import os
import random
import signal
import ssl
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import hosts

# The time from one failover to the next fault.
INTERVAL_SECONDS = 2
# A random delay of up to this multiple of the heartbeat interval makes each phase of it equally likely.
PHASE_SECONDS = 0.1
# They crash in turn, so that each has run for long enough to restart without backoff.
INSTANCES = 6
NAME_SERVERS = ["192.0.2.252", "192.0.2.253"]
TITLES = ["Next write", "Call confirmed by an agent", "Crashed instance runs again", "Next event"]


class Master:
    """An open connection to one master."""

    def __init__(self, host: str) -> None:
        context = ssl.create_default_context(cafile=os.environ["HOLDFAST_TLS_CA"])
        # The observer uses addresses, also if the certificates have names.
        context.check_hostname = False
        self.login = json.loads(Path(os.environ["HOLDFAST_CREDENTIAL"]).read_text())
        self.connection = HTTPSConnection(host, 5050, context=context, timeout=hosts.DEADLINE)
        self.connection.connect()

    def send(self, method: str, path: str, body: Any = None) -> tuple[int, bytes]:
        token = base64.b64encode("{principal}:{secret}".format(**self.login).encode()).decode()
        headers = {"authorization": f"Basic {token}", "content-type": "application/json"}
        self.connection.request(method, path, body and json.dumps(body), headers)
        response = self.connection.getresponse()
        return response.status, response.read()

    def status(self) -> Any:
        return json.loads(self.send("GET", "/api/v1/server")[1])

    def reserves(self, agent: str, role: str) -> bool:
        reservation = {"type": "DYNAMIC", "role": role, "principal": self.login["principal"]}
        resource = {"name": "mem", "type": "SCALAR", "scalar": {"value": 1}, "reservations": [reservation]}
        call = {"agent_id": {"value": agent}, "resources": [resource]}
        status, body = self.send("POST", "/api/v1", {"type": "RESERVE_RESOURCES", "reserve_resources": call})
        hosts.require(status in (202, 307, 503, 504), body)
        return status == 202


def time_of(condition: Callable[[], object], pause: float = 0.005) -> float:
    """Returns the time at which a condition first holds."""
    deadline = time.monotonic() + hosts.DEADLINE
    while not condition():
        hosts.require(time.monotonic() < deadline, f"gave up after {hosts.DEADLINE} s")
        time.sleep(pause)
    return time.monotonic()


def instances() -> set[int]:
    """The processes of the service. The benchmark has a pid namespace of its own."""
    found = set()
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            if Path("/proc", pid, "cmdline").read_bytes() == b"sleep\0infinity\0":
                found.add(int(pid))
    return found


def create_with_names(has_ipv6: bool) -> int:
    """Starts two name servers and a cluster that uses them. Returns the first server's pid."""
    numbers = {host: host.rpartition(".")[2] for host in hosts.MASTERS + hosts.AGENTS}
    hosts.NAMES.update({host: f"host{number}.bench.test" for host, number in numbers.items()})
    options = ["-C/dev/null", "-uroot", "--no-resolv", "--no-hosts", "--local=/#/", "--bind-interfaces"]
    for host, number in numbers.items():
        options.append(f"--host-record={hosts.name(host)},{host}" + f",2001:db8:1::{number}" * has_ipv6)
    for server in NAME_SERVERS:
        hosts.shell(f"ip link set lo up; ip addr add {server}/32 dev lo")
        hosts.output("dnsmasq", *options, f"--listen-address={server}", f"--pid-file={Path.cwd()}/{server}.pid")

    def filter_ipv6(ip: str, link: str, number: str) -> None:
        """Routes the names' IPv6 addresses to a gateway that does not exist."""
        hosts.shell(f"""
            {ip} addr replace 2001:db8::{number}/64 dev {link} nodad
            {ip} neigh replace 2001:db8::ffff lladdr 02:00:00:00:00:ff dev {link}
            {ip} route replace 2001:db8:1::/64 via 2001:db8::ffff""")

    def prepare(host: str) -> None:
        if host == hosts.MASTERS[0]:
            for file in "client.conf", "host.conf":
                Path(file).write_text("".join(f"nameserver {server}\n" for server in NAME_SERVERS))
        if has_ipv6:
            filter_ipv6("ip", "br0", "254")
            filter_ipv6(f"ip -n {host}", "eth0", numbers[host])

    hosts.create(prepare)
    return int(Path(f"{NAME_SERVERS[0]}.pid").read_text())


def deploy() -> None:
    definition = {"name": "idle", "role": "bench", "instances": INSTANCES, "command": "exec sleep infinity"}
    definition["resources"] = {"cpus": 0.1, "mem": "32MiB"}
    hosts.holdfast("service apply -f - --wait", input=json.dumps(definition))


def measure(agent: str, role: str, due: float, kills: bool) -> tuple[float, list[float]]:
    """Cuts the leader off just after `due`. Returns the actual time, and one for each of `TITLES`."""
    masters = {host: Master(host) for host in hosts.MASTERS}

    def leaders() -> list[str]:
        return [host for host, master in masters.items() if master.status()["role"] == "leader"]

    time_of(lambda: len(leaders()) == 1, 0.05)
    leader, before = leaders()[0], instances()
    del masters[leader]
    pid = int(hosts.output("ip", "netns", "pids", leader))
    time.sleep(max(0, due - time.monotonic()) + random.uniform(0, PHASE_SECONDS))
    begin = time.monotonic()
    if kills:
        os.kill(pid, signal.SIGKILL)
    else:
        # The link stays up, so neither side gets an error.
        hosts.output("ip", "link", "set", f"v{leader}", "nomaster")
    os.kill(min(before), signal.SIGKILL)
    call = f"reservation create --agent {agent} --role bench --resources mem:1 --wait -o json"
    with ThreadPoolExecutor(len(TITLES)) as pool:
        waits = [
            pool.submit(time_of, lambda: any(it.reserves(agent, role) for it in masters.values())),
            pool.submit(time_of, lambda: hosts.holdfast(call)),
            pool.submit(time_of, lambda: instances() - before, 0.02),
            pool.submit(time_of, lambda: f'"{role}"' in Path("events").read_text(), 0.02),
        ]
    if kills:
        hosts.boot(leader)
        hosts.until(lambda: hosts.holdfast(f"status --master {leader}:5050"))
    else:
        hosts.output("ip", "link", "set", f"v{leader}", "master", "br0")
    hosts.require(len(instances() & before) == INSTANCES - 1, "another instance has stopped")
    return begin, [wait.result() for wait in waits]


def term() -> int:
    return max(int(Master(host).status()["term"]) for host in hosts.MASTERS)


def main(folder: str, name: str, rounds: str = "20", *master_flags: str) -> None:
    hosts.FLAGS.update(dict.fromkeys(hosts.MASTERS, " ".join(master_flags)))
    os.chdir(folder)
    del hosts.AGENTS[2:]
    os.environ["XDG_CACHE_HOME"] = f"{folder}/cache"
    if name in ("dead-name-server", "filtered-ipv6"):
        name_server = create_with_names(name == "filtered-ipv6")
    else:
        hosts.create()
    deploy()
    agent, first_term = hosts.query("agent list")[0]["id"], term()
    with open("events", "w") as events:
        subprocess.Popen(["./holdfast", "events", "-o", "json"], stdout=events)
    time_of(lambda: Master(hosts.leader()).reserves(agent, "bench") and Path("events").read_text(), 0.1)
    if name == "dead-name-server":
        # The masters look up a new agent's name within about a second.
        time.sleep(INTERVAL_SECONDS)
        os.kill(name_server, signal.SIGSTOP)
    results, written_at = [], time.monotonic()
    # Round 0 only provides the failover that precedes round 1.
    for number in range(int(rounds) + 1):
        due = written_at + INTERVAL_SECONDS
        if name == "young-leader":
            time.sleep(max(0, due - time.monotonic()))
            hosts.until(lambda: hosts.holdfast("server transfer-leader"))
            written_at = time.monotonic()
            # The transfer's term is not one of a failover.
            due, first_term = written_at + 1, first_term + 1
        begin, times = measure(agent, f"round{number}", due, name == "killed-leader")
        results.append([round((at - begin) * 1000) for at in times])
        print(f"round {number}, after {begin - written_at:.1f} s: {results[-1]} ms", file=sys.stderr)
        written_at = times[0]
    print("| From the failure of the leader to | Median | Range |\n|---|---|---|")
    for title, values in zip(TITLES, zip(*results[1:], strict=True), strict=True):
        print(f"| {title} | {statistics.median(values):,.0f} ms | {min(values):,} to {max(values):,} ms |")
    print(f"{len(results)} failovers took {term() - first_term} terms")


if __name__ == "__main__":
    main(*sys.argv[1:])
