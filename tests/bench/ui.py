#!/usr/bin/env python3
"""Measures the time and size of the web UI's pages on a fresh local cluster with emulated agents.
Exits with 1 if a page takes 200 ms (median) or weighs 200 KB with its assets."""

import argparse
import json
import signal
import statistics
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from typing import Any

from services import Cluster, local_cluster, wait_until

MILLISECONDS_MAX = 200
BYTES_MAX = 200_000
# A transaction holds at most 1,024 operations.
BATCH = 500
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def get(address: str, path: str) -> bytes:
    with OPENER.open(f"http://{address}{path}", timeout=60) as response:
        return response.read()


def search(cluster: Cluster, query: str) -> Any:
    path = f"/api/v1/search/{query}{'&' if '?' in query else '?'}consistency=stale"
    return json.loads(get(cluster.masters.split(",")[0], path))


def operations(agents: list[str], each: int) -> Iterator[dict[str, Any]]:
    """Reserves disk for 50 roles, and creates a volume in each agent's first reservation."""
    for number, agent in enumerate(agents):
        for index in range(each):
            labels = {"labels": [{"key": "shard", "value": f"{number}-{index}"}]}
            role = f"team{number % 10}/app{index % 5}"
            disk = {
                "name": "disk",
                "type": "SCALAR",
                "scalar": {"value": 1024 + number % 997},
                "reservations": [{"type": "DYNAMIC", "role": role, "labels": labels}],
            }
            yield {"agent_id": agent, "type": "RESERVE", "reserve": {"resources": [disk]}}
            if index == 0:
                mount = {"container_path": "data", "mode": "RW"}
                volume = disk | {"disk": {"persistence": {"id": f"v{number}"}, "volume": mount}}
                yield {"agent_id": agent, "type": "CREATE", "create": {"volumes": [volume]}}


def commit(cluster: Cluster, key: str, batch: list[dict[str, Any]]) -> bool:
    """Offers a transaction to each master, since the leader can change under this load."""
    headers = {"Content-Type": "application/json", "Idempotency-Key": key}
    body = json.dumps({"operations": batch}).encode()
    for address in cluster.masters.split(","):
        request = urllib.request.Request(f"http://{address}/api/v1/transaction", body, headers)
        try:
            with OPENER.open(request, timeout=60):
                return True
        except urllib.error.HTTPError as error:
            if error.code not in (307, 503, 504):
                raise
    return False


def load(cluster: Cluster, flags: argparse.Namespace) -> None:
    wait_until(lambda: search(cluster, "agents")["total"] > flags.agents, pause=2)
    queries = (f"agents?q=emulated&limit=1000&offset={at}" for at in range(0, flags.agents, 1000))
    agents = [agent["id"] for query in queries for agent in search(cluster, query)["items"]]
    wanted = list(operations(agents, flags.reservations))
    for at in range(0, len(wanted), BATCH):
        wait_until(lambda at=at: commit(cluster, f"batch{at}", wanted[at : at + BATCH]), pause=0.5)
    wait_until(lambda: not search(cluster, "operations?state=OPERATION_PENDING")["total"], pause=1)


def pages(cluster: Cluster) -> list[str]:
    queries = ["volumes?role=team0/app0", "tasks?name=real-0", "operations", "audit?sort=-time"]
    volume, task, operation, entry = (search(cluster, query)["items"][0] for query in queries)
    agent, framework = volume["agent_id"], task["framework_id"]
    middle = search(cluster, "reservations")["total"] // 100 + 1
    return [
        "",
        "masters",
        "agents",
        "agents?sort=-disk",
        f"agents/{agent}",
        "reservations",
        f"reservations?sort=hostname&page={middle}",
        "reservations?q=shard%3D7-",
        f"reservations/{agent}/{volume['reservation_id']}",
        "volumes",
        "volumes?sort=-used_percent",
        f"volumes/{agent}/{volume['role']}/{volume['id']}",
        "roles",
        "roles/team0/app0",
        "services",
        "services/real",
        "frameworks",
        f"frameworks/{framework}",
        f"frameworks/{framework}/offers",
        "tasks",
        f"tasks/{framework}/{task['id']}",
        f"tasks/{framework}/{task['id']}/files",
        "operations",
        "operations?q=nothing",
        f"operations/{operation['id']}",
        "audit",
        "audit?q=nothing",
        f"audit/{entry['id']}",
        "actions/reserve",
    ]


def measure(cluster: Cluster, rounds: int) -> bool:
    """Loads each page from a follower, which is slower than from the leader."""
    address = next(it["advertise"] for it in cluster.run("server", "list") if not it["leader"])
    assets = sum(
        len(get(address, f"/ui/assets/{it}")) for it in ["style.css", "live.js", "icon.svg"]
    )
    kinds = ["agents", "reservations", "volumes", "operations"]
    print(", ".join(f"{search(cluster, kind)['total']} {kind}" for kind in kinds))
    print("median ms  worst ms    KB  page")
    has_passed = True
    for page in pages(cluster):
        times, size = [], 0
        for _ in range(rounds):
            begin = time.monotonic()
            size = max(size, assets + len(get(address, f"/ui/{page}")))
            times.append(1000 * (time.monotonic() - begin))
        median = statistics.median(times)
        has_passed &= median < MILLISECONDS_MAX and size < BYTES_MAX
        print(f"{median:9.0f} {max(times):9.0f} {size / 1000:5.0f}  /ui/{page}", flush=True)
    return has_passed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--holdfast", default="target/dist/holdfast", help="the binary")
    parser.add_argument("--port", type=int, default=15050, help="first port of the cluster")
    parser.add_argument("--agents", type=int, default=10_000, help="emulated agents")
    parser.add_argument("--reservations", type=int, default=10, help="reservations on each")
    parser.add_argument("--rounds", type=int, default=9, help="requests for each page")
    flags = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    with local_cluster(flags, agents=1) as cluster:
        # A task's page connects to its agent, and emulated agents have made-up addresses. The task
        # is therefore placed before they register.
        cluster.apply("real", 1, "seq 100000; exec sleep 3600")
        wait_until(lambda: cluster.running("real"), pause=0.25)
        swarm = [
            "bench",
            "agents",
            f"--count={flags.agents}",
            "--idle=3600",
            "--dir",
            cluster.folder,
        ]
        with subprocess.Popen([flags.holdfast, *swarm], stdout=subprocess.DEVNULL) as emulator:
            try:
                load(cluster, flags)
                has_passed = measure(cluster, flags.rounds)
            finally:
                emulator.terminate()
    if not has_passed:
        raise SystemExit(f"a page exceeds {MILLISECONDS_MAX} ms or {BYTES_MAX} bytes")


if __name__ == "__main__":
    main()
