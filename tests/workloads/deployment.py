"""Follows the manual: deploys a cluster, joins an agent, backs up there, replaces every master and
runs the timer's drill. No setting may be lost, Debian's Prometheus must scrape every host, and no
alert may fire.
"""

import json
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import installed
from hosts import Failed, holdfast, output, query, require, until
from installed import run
from manual import FIRST_AGENTS, FIRST_MASTERS, Manual, blocks, enter

JOINED, PROMETHEUS = "192.0.2.6", "192.0.2.9"
NEW_MASTERS = ["192.0.2.21", "192.0.2.22", "192.0.2.23"]
SERVICE = f"""\
name: db
role: db
user: nobody
command: echo rows 1 > data/metrics; exec busybox httpd -f -h data -p $PORT_METRICS
resources: {{cpus: 0.1, mem: 32MiB}}
ports: [metrics]
volumes: [{{name: data, size: 16MiB}}]
placement: {{hosts: [{JOINED}]}}
"""


def ask(expression: str) -> list[dict[str, str]]:
    """Returns the labels of each series that Prometheus finds."""
    url = f"http://{PROMETHEUS}:9090/api/v1/query"
    text = output("curl", "-fsS", "--noproxy", "*", url, "--data-urlencode", f"query={expression}")
    return [it["metric"] for it in json.loads(text)["data"]["result"]]


def expect(expression: str, label: str, values: list[str]) -> None:
    def probe() -> None:
        found = ask(expression)
        require(sorted(it[label] for it in found) == sorted(values), f"{expression}: {found}")

    until(probe)


def flags(address: str) -> Any:
    login = "{principal}:{secret}".format_map(
        json.loads(Path("production/clients/operator.json").read_text())
    )
    access = f"--cacert production/clients/ca.pem --user {login}"
    return json.loads(run(None, f"curl -fsS --noproxy '*' {access} https://{address}/flags"))[
        "flags"
    ]


class Deployment(Manual):
    def __init__(self) -> None:
        super().__init__()
        for host in *FIRST_MASTERS, *FIRST_AGENTS, JOINED, PROMETHEUS, *NEW_MASTERS:
            installed.add(host)
        for host in *FIRST_MASTERS, *NEW_MASTERS:
            installed.mount_disk(host)
        # Debian starts Prometheus at its installation.
        run(PROMETHEUS, "touch /etc/prometheus/prometheus.yml")
        run(PROMETHEUS, "install -d -o prometheus /var/lib/prometheus")
        self.start_prometheus()

    def start_prometheus(self) -> None:
        self.prometheus = installed.start(
            PROMETHEUS, Path("/lib/systemd/system/prometheus.service")
        )
        until(lambda: ask("up"))

    def run_on(self, host: str, command: str) -> None:
        if command.split() == ["systemctl", "reload", "prometheus"]:
            self.prometheus.send_signal(signal.SIGHUP)
        else:
            super().run_on(host, command)

    def update_prometheus(self) -> None:
        self.follow(blocks("operate/monitoring.md#Update Prometheus")[0], PROMETHEUS)

    def set_up_prometheus(self) -> None:
        self.follow(blocks("operate/monitoring.md#Set up Prometheus")[0], PROMETHEUS)

    def check(self, *pending: str) -> None:
        for kind, group, port in ("master", self.masters, 5050), ("agent", self.agents, 5051):
            addresses = [f"{host}:{port}" for host in group]
            expect(f'up{{job="holdfast-{kind}"}} == 1', "instance", addresses)
            wanted = {name.replace("-", "_"): it for of, name, it in self.shared if of == kind}
            for address in addresses:
                found = {name: it for name, it in flags(address).items() if name in wanted}
                require(wanted and found == wanted, f"{address} has {found}, not {wanted}")
        expect('rows{role="db"}', "service_instance", ["db-0"])
        expect("holdfast:members", "instance", [f"{host}:5050" for host in self.masters])
        # An alert that is not even pending in a new evaluation will not fire later either.
        until(self.require_health)
        expect(f"timestamp(holdfast:reference_master) > {time.time()}", "job", ["holdfast-master"])
        expect("ALERTS", "alertname", list(pending))
        fired = ask('count_over_time(ALERTS{alertstate="firing"}[1d])')
        require(not fired, f"alerts have fired: {fired}")
        log = Path(f"{PROMETHEUS}-prometheus.log").read_text()
        require("Evaluating rule failed" not in log, log)

    def deploy(self, init_flags: str = "") -> None:
        # With the default timeout, a busy machine causes unplanned elections, and thus an alert.
        added = "--master-flag root-submissions=false --master-flag election-timeout=2secs"
        super().deploy(f"{added} {init_flags}")
        self.set_up_prometheus()

    def join_and_back_up(self) -> None:
        self.follow(blocks("operate/hosts.md#Add an agent")[0], JOINED)
        self.agents.append(JOINED)
        until(self.require_health)
        # The first block is for a cluster that lacks the shared setting.
        keys, commands = blocks("backups/backups.md#Setting up")[1:3]
        Path("db.yaml").write_text(SERVICE + keys)
        Path("backup-key.txt").write_text("password of the backups")
        self.follow(commands)
        require(query("service inspect db")["instances"][0]["host"] == JOINED, "db runs elsewhere")
        expect('holdfast:proven_backup_timestamp_seconds{role="db"} > 0', "service", ["db"])

    def replace(self, index: int) -> None:
        script = blocks("operate/hosts.md#Replace a master")[0]
        script = script.replace("--replaces 2", f"--replaces {index + 1}")
        run(NEW_MASTERS[index], "install -d -o holdfast /mnt/master-backups")
        self.follow(script.replace(FIRST_MASTERS[0], self.masters[index - 1]), NEW_MASTERS[index])
        self.masters[index] = NEW_MASTERS[index]
        until(self.require_voters)

    def replace_two_masters(self) -> None:
        """Leaves Prometheus alone, so it keeps the removed masters as targets."""
        self.replace(0)
        self.replace(1)
        self.check("HoldfastDiscoveryAtRisk")

    def replace_the_last_master(self) -> None:
        self.replace(2)
        expect('ALERTS{alertname="HoldfastDiscoveryLost"}', "alertstate", ["pending"])
        self.update_prometheus()
        until(self.require_health)
        # The new masters need the key of the secrets for this.
        holdfast("backup create db-0 --wait")

    def drill(self) -> None:
        script = blocks("operate/drills.md#Scheduled drills")[0]
        self.follow(script.replace(FIRST_MASTERS[0], self.masters[0]), self.masters[0])
        addresses = [f"{host}:5050" for host in self.masters]
        expect("master_drill_failover_seconds > 0", "instance", addresses)
        expect("master_drill_overdue_timestamp_seconds > time() + 7 * 86400", "instance", addresses)
        self.check()
        print(holdfast("server elections"), holdfast("drill results"), sep="\n")


def run_steps(name: str, *steps: Callable[[], None]) -> None:
    try:
        for step in steps:
            begin = time.monotonic()
            step()
            print(f"{name} {step.__name__}: ok in {time.monotonic() - begin:.0f} s")
    except Failed:
        subprocess.run("tail -n 8 ./*.log; ./holdfast doctor", shell=True, check=False)
        raise


def main(folder: str) -> None:
    enter(folder)
    it = Deployment()
    replacements = it.replace_two_masters, it.replace_the_last_master
    run_steps("deployment", it.deploy, it.join_and_back_up, *replacements, it.drill)


if __name__ == "__main__":
    main(sys.argv[1])
