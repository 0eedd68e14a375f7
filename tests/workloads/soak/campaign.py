#!/usr/bin/env python3
"""Runs the soak with many seeds side by side, and shortens the list of steps of each failure.

The directory remembers the seeds and the ordered pairs of steps that were tried, so the same
command continues a campaign. It exits with 0 if every run has passed.
"""

import argparse
import itertools
import json
import re
import signal
import subprocess
import sys
import time
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from pathlib import Path

RUN = Path(__file__).resolve().parents[1] / "run"
PASSED, FAULT = 0, 1
# A campaign ends after this many runs in a row that could not judge the product.
BROKEN_RUNS_MAX = 3
# Every fourth seed starts on the last release, and upgrades it in its first round.
UPGRADE_PERIOD = 4


def pairs(kinds):
    """A pair is tried if its second step starts after the first, before the next `settle`."""
    return {(first, second) for index, second in enumerate(kinds) for first in kinds[:index]}


def symptom(verdict):
    """Drops what differs between two runs with the same failure: ids, addresses and numbers."""
    return re.sub(r"\S*\d\S*", "", verdict)[:50]


def shorten(lines, fails, pool):
    """Leaves out ever smaller parts of a list, for as long as it still `fails`."""
    size = len(lines) // 2
    while size:
        # The first line sets the site up, and the last one judges it.
        starts = range(1, len(lines) - 1, size)
        candidates = [lines[:it] + lines[min(it + size, len(lines) - 1) :] for it in starts]
        trials = [pool.submit(fails, it) for it in candidates]
        shorter = next((it for it, trial in zip(candidates, trials, strict=True) if trial.result()), None)
        for trial in trials:
            trial.cancel()
        lines, size = (shorter, min(size, len(shorter) // 2)) if shorter else (lines, size // 2)
    return lines


class Campaign:
    def __init__(self, options):
        self.options, self.folder, self.processes = options, options.directory, set()
        self.pool, self.is_stopped = ThreadPoolExecutor(options.jobs), False
        self.tried_file = self.folder / "pairs.json"
        self.folder.mkdir(parents=True, exist_ok=True)
        self.tried = set()
        if self.tried_file.exists():
            self.tried = set(map(tuple, json.loads(self.tried_file.read_text())))
        self.save_pairs()
        self.steps = self.in_a_row = self.broken = 0
        self.failures, self.last = [], {"kinds": [], "possible": 1}

    def save_pairs(self):
        draft = self.tried_file.with_suffix(".new")
        draft.write_text(json.dumps(sorted(self.tried)))
        draft.replace(self.tried_file)

    def stop(self, *_):
        self.is_stopped = True
        for process in self.processes.copy():
            process.terminate()

    def soak(self, logs, *arguments):
        """Returns the exit code and the result of one run."""
        logs.mkdir(parents=True, exist_ok=True)
        result = logs / "result.json"
        result.unlink(missing_ok=True)
        if self.is_stopped:
            return None, {}
        words = [RUN, self.options.holdfast, "soak", *map(str, arguments), "--logs", logs]
        with (logs / "output.txt").open("w") as file:
            process = subprocess.Popen(words, stdout=file, stderr=file)
        self.processes.add(process)
        code = process.wait()
        self.processes.remove(process)
        return (code, json.loads(result.read_text())) if result.exists() else (None, {})

    def start(self, seed):
        flags = ["--rounds", self.options.rounds, "--tried", self.tried_file]
        flags += ["--release"] * (seed % UPGRADE_PERIOD == 1 and not self.options.no_upgrades)
        logs = self.folder / str(seed)
        return self.pool.submit(lambda: (logs, *self.soak(logs, seed, *flags)))

    def record(self, logs, code, result):
        if self.is_stopped and not result:
            return
        rounds = result.get("rounds", [])
        count = sum(map(len, rounds))
        # The last round of a run has not been judged.
        self.tried.update(*map(pairs, rounds[:-1]))
        self.save_pairs()
        self.steps += count
        self.in_a_row = self.in_a_row + count if code == PASSED else 0
        self.broken = 0 if code in (PASSED, FAULT) else self.broken + 1
        self.failures += [(logs, code)] * (code != PASSED)
        self.last = result or self.last
        verdict = result.get("verdict", "the set-up failed; see output.txt")
        print(f"seed {logs.name}, {count} steps: {verdict[:300]}", flush=True)

    def run(self):
        begin, running = time.monotonic(), set()
        used = [int(it.name) for it in self.folder.iterdir() if it.name.isdigit()]
        seeds = itertools.count(self.options.first or max(used, default=int(time.time())) + 1)
        while True:
            planned = self.steps + len(running) * self.options.rounds * 11
            goes_on = not self.is_stopped and self.broken < BROKEN_RUNS_MAX
            if goes_on and planned < self.options.steps and len(running) < self.options.jobs:
                running.add(self.start(next(seeds)))
            elif running:
                done, running = wait(running, return_when=FIRST_COMPLETED)
                for it in done:
                    self.record(*it.result())
            else:
                break
        rate, possible = self.steps / (time.monotonic() - begin) * 3600, self.last["possible"]
        print(f"{self.steps} steps at {rate:.0f} an hour; the last {self.in_a_row} have passed")
        print(f"{len(self.tried)} of {possible} pairs tried ({len(self.tried) / possible:.0%})")
        if unused := set(self.last["kinds"]).difference(*self.tried):
            print("never tried:", *sorted(unused))
        for logs, code in self.failures:
            if code == FAULT and not self.options.no_shortening:
                self.shorten(logs)
        return int(bool(self.failures) or self.is_stopped)

    def shorten(self, logs):
        result = json.loads((logs / "result.json").read_text())
        lines, numbers = (logs / "steps.txt").read_text().splitlines(), itertools.count()
        # The set-up counts as a round.
        ends = [index for index, it in enumerate(lines) if it == "settle"][len(result["rounds"]) - 2 :]

        def fails(candidate):
            trial = logs / f"shorter-{next(numbers)}"
            trial.with_suffix(".txt").write_text("\n".join(candidate) + "\n")
            code, found = self.soak(trial, trial.with_suffix(".txt"))
            return code == FAULT and symptom(found["verdict"]) == symptom(result["verdict"])

        lines = shorten(lines[: ends[0] + 1] if ends else lines, fails, self.pool)
        (logs / "shortest.txt").write_text("\n".join(lines) + "\n")
        print(f"{logs}/shortest.txt:", *lines, sep="\n  ", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    add = parser.add_argument
    add("holdfast", type=Path, help="an optimized binary")
    add("directory", type=lambda it: Path(it).resolve(), help="for the pairs, lists and logs")
    add("--steps", type=int, default=3000, help="how many to run [default: %(default)s]")
    add("--jobs", type=int, default=3, help="sites side by side [default: %(default)s]")
    add("--rounds", type=int, default=5, help="of each seed [default: %(default)s]")
    add("--first", type=int, metavar="SEED", help="[default: the next one, or the time]")
    add("--no-upgrades", action="store_true", help="no seed starts on the last release")
    add("--no-shortening", action="store_true", help="only report the failures")
    add("--shorten", metavar="SEED", help="only shorten this failure of the directory")
    options = parser.parse_args()
    if min(options.steps, options.jobs, options.rounds) < 1:
        parser.error("--steps, --jobs and --rounds must be at least 1")
    campaign = Campaign(options)
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, campaign.stop)
    if options.shorten:
        return campaign.shorten(options.directory / options.shorten)
    return campaign.run()


if __name__ == "__main__":
    sys.exit(main())
