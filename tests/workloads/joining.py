"""Joins an agent with one-minute certificates while the database takes writes.

The teams follow, still without a restart of a master. Then come a new address, a restore of the masters from before
the join, and the agent's removal.
"""

import json
import socket
import ssl
import subprocess
import time
from pathlib import Path

import backups
import hosts
import teams
from hosts import Failed, holdfast, output, query, require, until
from steps import WAIT, Trial, instances

FIRST, SECOND = "192.0.2.21", "192.0.2.22"
FILES = Path("joined")


def join(host: str, token: str, out: Path = FILES) -> None:
    """Runs `holdfast join` on a host, which has none of the operator's settings."""
    line = f"nsenter --net=/run/netns/{host} ./holdfast join {hosts.MASTERS[0]} --token {token} --out {out}"
    output(*line.split(), env={"PATH": "/usr/sbin:/usr/bin"})


def boot(host: str) -> None:
    Path("cluster/hosts", host).symlink_to(FILES.resolve())
    hosts.boot(host)
    until(lambda: holdfast(f"agent inspect {host}"))


def expiry(host: str) -> float:
    """Returns the end of the certificate that an agent serves, after OpenSSL has verified its chain."""
    context = ssl.create_default_context(cafile="cluster/clients/ca.pem")
    with context.wrap_socket(socket.create_connection((host, 5051)), server_hostname=host) as stream:
        return ssl.cert_time_to_seconds(str((stream.getpeercert() or {})["notAfter"]))


def refusal(host: str, token: str) -> str:
    try:
        join(host, token, Path("refused"))
    except Failed as error:
        require(not Path("refused").exists(), "a refused join has written files")
        return str(error)
    return "joined"


def master_pids() -> list[str]:
    return [output("ip", "netns", "pids", host) for host in hosts.MASTERS]


def run(trial: Trial) -> None:
    pids = master_pids()
    backups.configure(trial)
    token = holdfast("token create --certificate-ttl 1m")
    holdfast("snapshot save before-join.snap")
    hosts.connect(FIRST)
    join(FIRST, token)
    boot(FIRST)
    end = expiry(FIRST)
    holdfast(f"service move postgres-0 --to {FIRST} {WAIT}")
    holdfast(f"backup create postgres-0 {WAIT}")
    until(lambda: require(time.time() > end + 1, "the first certificate is valid"))
    require(expiry(FIRST) > end, "the certificate was not renewed")
    require(FIRST in holdfast(f"task exec postgres-0 -- getent hosts {trial.member(0)}"), "the name is wrong")
    # On a busy machine, doctor fails for slow disks.
    report = subprocess.run(["./holdfast", "doctor", "-o", "json"], capture_output=True, check=False)
    findings = json.loads(report.stdout)["findings"]
    require("certificate" not in str(findings), findings)
    trial.check()
    print("join, move, backup and renewal: ok")
    trial.run("teams")
    Path("dba.toml").write_text(holdfast("principal create dba --role db"))
    holdfast("context import dba.toml")
    until(lambda: holdfast("--context dba task logs postgres-0"))
    teams.refused(f"{teams.on_agents('sam')} task logs postgres-0", "Not authorized")
    require(master_pids() == pids, "a master has restarted")

    before = instances("postgres")[0]
    hosts.crash([FIRST])
    hosts.connect(SECOND)
    join(SECOND, holdfast("token create --certificate-ttl 1m"))
    boot(SECOND)
    trial.check()
    require(query(f"agent inspect {SECOND}")["id"] == before["agent_id"], "the agent has another id")
    print("new address: ok")

    services = query("service list")
    current = {f"{it['role']}/{it['name']}-0-data": instances(it["name"])[0]["host"] for it in services}
    hosts.restore_masters("before-join.snap", current)
    require("before a restore" in refusal(FIRST, token), "a used token is not refused")
    end = expiry(SECOND)
    until(lambda: require(expiry(SECOND) > end, "restored masters do not renew"))
    trial.check()
    print("masters from before the join: ok")

    holdfast(f"agent drain {SECOND} --move-volumes --yes {WAIT}")
    holdfast(f"agent gone {SECOND} --yes")
    hosts.crash([SECOND])
    (FILES / "data").rename(FILES / "old-data")
    hosts.boot(SECOND)

    def is_refused() -> None:
        lines = [it for it in Path(f"{SECOND}.log").read_text().splitlines() if "was revoked" in it]
        require({"cannot renew" in it for it in lines} == {True, False}, "the removed host renews or registers")

    until(is_refused)
    hosts.crash([SECOND])
