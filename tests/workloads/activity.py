"""Follows PostgreSQL in its events, and in a real Prometheus that has the credential `monitor`."""

import json
import subprocess
from pathlib import Path
from typing import Any

import hosts
from backups import configure
from hosts import holdfast, output, query, require, until
from steps import EXAMPLES, WAIT, Trial, instances, move_each

PROMETHEUS = "127.0.0.1:9090"
FAULTS = {
    "oom": {"command": "head -c 200M /dev/zero | tail"},
    "unhealthy": {
        "command": "exec sleep 600",
        "health": {"command": "false", "interval": "1s", "grace": "1s", "failures": 1},
    },
}


def start_prometheus() -> subprocess.Popen[bytes]:
    secret = json.loads(Path("cluster/clients/monitor.json").read_text())["secret"]
    access = {
        "basic_auth": {"username": "monitor", "password": secret},
        "tls_config": {"ca_file": "cluster/clients/ca.pem"},
    }
    masters = [f"{host}:5050" for host in hosts.MASTERS]
    path = "api/v1/service-targets?service=postgres&consistency=stale"
    sources = [
        {"url": f"https://{it}/{path}", "refresh_interval": "1s", **access} for it in masters
    ]
    jobs = [
        {
            "job_name": "holdfast-master",
            "scheme": "https",
            "static_configs": [{"targets": masters}],
            **access,
        },
        {"job_name": "instances", "http_sd_configs": sources},
    ]
    Path("prometheus.yml").write_text(
        json.dumps({"global": {"scrape_interval": "2s"}, "scrape_configs": jobs})
    )
    with Path("prometheus.log").open("w") as log:
        return subprocess.Popen(
            [
                "prometheus",
                "--config.file=prometheus.yml",
                "--storage.tsdb.path=tsdb",
                f"--web.listen-address={PROMETHEUS}",
            ],
            stderr=log,
        )


def ask(path: str, parameter: str) -> Any:
    return json.loads(
        output(
            "curl",
            "-fsSG",
            "--noproxy",
            "*",
            f"{PROMETHEUS}/api/v1/{path}",
            "--data-urlencode",
            parameter,
        )
    )["data"]


def expect_event(service: str, kind: str, part: str = "") -> None:
    def probe() -> None:
        events = query(f"service events {service}")
        require(
            any(it["kind"] == kind and part in it["message"] for it in events),
            f"no {kind} {part}: {events}",
        )

    until(probe)


def check_monitoring() -> None:
    """Requires one target at the instance's address, and data in each of the dashboard's panels of services."""
    (instance,) = instances("postgres")
    usage = instance["usage"]
    require(usage["mem_used_bytes"] and usage["disk_used_bytes"] and usage["restarts"] == 1, usage)
    active = ask("targets", "state=active")["activeTargets"]
    found = [
        it["discoveredLabels"]["__address__"] for it in active if it["scrapePool"] == "instances"
    ]
    require(found == [f"{instance['host']}:{port}" for port in instance["ports"].values()], found)
    panels = json.loads((EXAMPLES.parent / "packaging/grafana/holdfast.json").read_text())["panels"]
    for text in (
        it["expr"]
        for panel in panels
        for it in panel.get("targets", [])
        if "$service" in it["expr"]
    ):
        require(
            ask("query", "query=" + text.replace("$service", "postgres"))["result"],
            f"no data for {text}",
        )


def run(trial: Trial) -> None:
    prometheus = start_prometheus()
    for kind, keys in FAULTS.items():
        file = {"name": kind, "role": "db", "resources": {"cpus": 0.1, "mem": "32MiB"}, **keys}
        holdfast("service apply -f -", input=json.dumps(file))
        expect_event(kind, kind)
        print(holdfast(f"service events {kind}"))
        holdfast(f"service delete {kind} {WAIT}")
    configure(trial)
    holdfast(f"backup create postgres-0 {WAIT}")
    # The agent restarts the database by itself, and reports that to the next leader.
    host = instances("postgres")[0]["host"]
    hosts.crash(hosts.MASTERS)
    pids = output("ip", "netns", "pids", host).split()
    rows = [
        it.split()
        for it in output(
            "ps", "-o", "pid=,comm=", "--sort=start_time", "-p", ",".join(pids)
        ).splitlines()
    ]
    output("kill", "-9", next(row[0] for row in rows if row[1] == "postgres"))
    wanted = len(trial.written) + 3
    until(lambda: require(len(trial.written) >= wanted, f"no writes: {trial.last_error}"))
    for master in hosts.MASTERS:
        hosts.boot(master)
    expect_event("postgres", "restarted", "no leader")
    until(check_monitoring)
    move_each("postgres")
    trial.drain()
    hosts.restore_masters()
    for kind in "applied", "backup", "crashed", "move", "drain", "masters":
        expect_event("postgres", kind)
    until(check_monitoring)
    print(holdfast("service events postgres"), holdfast("service inspect postgres"), sep="\n")
    prometheus.terminate()
