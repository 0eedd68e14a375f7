"""A soak test: rounds of the manual's jobs and of faults, which overlap on one self-managed cluster.

After each round the faults end, an operator follows `doctor` until all is well, and the invariants
are checked from outside. A seed chooses the steps, but their timing varies between runs.
`docs/develop/soak.md` explains how to run it, and `campaign.py` runs many seeds.

- `plan.py`, `runner.py`: the lists of steps, and their execution
- `actions/`: the kinds of steps
- `machines.py`, `cluster.py`, `programs.py`: the hosts, the wanted state, and the other clients
- `writer.sh`, `journal.py`, `data.py`: the owners' rows, and the safety checks of what they report
- `commands.py`, `advice.py`, `agent_logs.py`, `checks.py`: the operator, and the state that must be reached
- `member.py`, `database.py`: the replicated database, and its incidents
"""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import traceback
from pathlib import Path
from random import Random

import plan
from actions import KINDS
from checks import Unsettled
from cluster import Cluster
from commands import log
from hosts import Failed
from journal import Violation
from manual import enter
from runner import Run

PASSED, FAULT, BAD_SET_UP, BAD_TEST = range(4)
INTERRUPTED = 130
VIEWS = ["doctor", "restore status", "backup jobs"]
VIEWS += [f"{it} list" for it in ("server", "agent", "volume", "reservation", "move", "service")]


def parse_arguments():
    parser = argparse.ArgumentParser(prog="tests/workloads/run", allow_abbrev=False)
    parser.add_argument("folder", metavar="HOLDFAST")
    parser.add_argument("workload", choices=["soak"])
    parser.add_argument("steps", metavar="SEED|FILE", help="a seed, or a list of steps to replay")
    parser.add_argument("--rounds", type=int, default=4, help="of a seed")
    parser.add_argument("--release", action="store_true", help="a seed starts on the last release")
    parser.add_argument("--tried", type=Path, help="a campaign's pairs; a seed prefers the others")
    parser.add_argument("--logs", type=os.path.abspath, help="where the list and a failure's logs go")
    parser.add_argument("--hold", action="store_true", help="keep a failed site until interrupted")
    options = parser.parse_args()
    try:
        if options.steps.isdigit():
            tried = map(tuple, json.loads(options.tried.read_text())) if options.tried else ()
            return options, plan.generate(int(options.steps), options.rounds, tried, options.release)
        return options, plan.parse(Path(options.steps).read_text())
    except (OSError, ValueError) as error:
        parser.error(f"{options.steps}: {error}")


def play(lines, runs):
    """Returns the exit code and the verdict."""
    _, seed, *release = lines[0]
    try:
        runs.append(Run(Cluster(Random(seed), bool(release))))
        runs[0].cluster.set_up()
        runs[0].settle()
    except Exception as error:  # noqa: BLE001
        traceback.print_exc()
        return BAD_SET_UP, f"the set-up failed: {error}"
    try:
        for line in lines[1:]:
            runs[0].play(line)
    except (Failed, Unsettled, Violation) as error:
        return FAULT, f"{'violation' if isinstance(error, Violation) else 'not settled'}: {error}"
    except Exception as error:  # noqa: BLE001
        traceback.print_exc()
        return BAD_TEST, f"the test itself failed: {error!r}"
    return PASSED, "passed"


def report(options, lines, run, code, verdict):
    logs = Path(options.logs or f"/var/tmp/holdfast-soak-{Path(options.folder).suffix[1:]}")
    if code or options.logs:
        logs.mkdir(parents=True, exist_ok=True)
        (logs / "steps.txt").write_text(plan.to_text(lines))
        result = {"verdict": verdict, "rounds": run.rounds if run else []}
        result |= {"kinds": sorted(KINDS), "possible": len(plan.possible_pairs())}
        (logs / "result.json").write_text(json.dumps(result))
    if code:
        log(verdict)
        for view in VIEWS:
            subprocess.run(["timeout", "10", "./holdfast", *view.split()], check=False)
        for file in [*Path().glob("*.log"), *Path().glob("journal")]:
            shutil.copy(file, logs)
        print(f"The logs are in {logs}. To replay: tests/workloads/run HOLDFAST soak {logs}/steps.txt")
    log(f"{options.steps}: {verdict}")


def main():
    options, lines = parse_arguments()
    print(plan.to_text(lines))
    enter(options.folder)
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, signal.default_int_handler)
    runs, code = [], INTERRUPTED
    try:
        code, verdict = play(lines, runs)
        report(options, lines, next(iter(runs), None), code, verdict)
        if code and options.hold:
            print(f"To enter the site, use nsenter -a on the process that runs in {options.folder}")
            signal.pause()
    except KeyboardInterrupt:
        log("interrupted")
    finally:
        for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
            signal.signal(number, signal.SIG_IGN)
        for run in runs:
            run.cluster.shut_down()
    # The client's threads would report that their cluster is gone.
    sys.stdout.flush()
    os._exit(code)


main()
