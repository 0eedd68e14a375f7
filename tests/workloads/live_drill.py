"""`holdfast drill live` beside a database: whole, killed, refused, and during other operations."""

import json
import subprocess
from pathlib import Path

import hosts
from hosts import holdfast, query, require, until
from steps import WAIT, Trial, instances, move_each

DRILL = ["./holdfast", "drill", "live", "--yes"]


def isolations() -> int:
    return sum(Path(f"{host}.log").read_text().count("isolating this master") for host in hosts.MASTERS)


def start(rounds: int) -> subprocess.Popen[bytes]:
    """Starts a drill, and returns during its first isolation."""
    before = isolations()
    drill = subprocess.Popen([*DRILL, f"--rounds={rounds}"])
    until(lambda: require(isolations() > before or drill.poll() is not None, "no master is isolated"))
    require(drill.poll() is None, "the drill has ended early")
    return drill


def kill_halfway() -> None:
    with start(3) as drill:
        drill.kill()


def require_refusal(reason: str, *flags: str) -> None:
    done = subprocess.run([*DRILL, *flags], capture_output=True, text=True, check=False)
    require(done.returncode != 0 and reason in done.stderr, f"expected '{reason}': {done}")
    print(done.stderr, end="")


def require_no_canaries() -> None:
    for noun in "reservation", "volume", "framework":
        require("holdfast-drill" not in holdfast(f"{noun} list"), f"a {noun} is left")
    left = hosts.output("find", "cluster/data", "-name", "canary-*")
    require(not left, f"files are left: {left}")


def run(trial: Trial) -> None:
    tasks = [it["task_id"] for it in instances(trial.service)]
    require_refusal("run_drills", "--credential=cluster/clients/monitor.json")
    kill_halfway()
    print(holdfast("drill live --yes --rounds 3 --report drill.json"))
    report = json.loads(Path("drill.json").read_text())
    require(report["instances"] == trial.count and not report["skipped"], str(report))
    until(require_no_canaries)
    require(tasks == [it["task_id"] for it in instances(trial.service)], "an instance was restarted")

    with start(6) as drill:
        require_refusal("Another drill is already running")
        move_each(trial.service)
        host = instances(trial.service)[0]["host"]
        holdfast(f"agent drain {host} --move-volumes --yes {WAIT}")
        require(drill.wait() == 0, "the drill failed beside a move and a drain")
    holdfast(f"agent reactivate {host}")

    # The snapshot has the lease and the canaries of a dead drill.
    kill_halfway()
    hosts.restore_masters()
    until(require_no_canaries)

    hosts.crash(hosts.MASTERS[:1])
    until(lambda: query("server list"))
    require_refusal("cannot spare a master")
    hosts.boot(hosts.MASTERS[0])
