"""Stores the results of the checks in a file that only grows, and prints them as a table."""

import fcntl
import json
import os
from collections import Counter
from dataclasses import asdict, dataclass
from enum import StrEnum
from pathlib import Path

from .check import Check
from .inputs import Inputs

# The table marks a check that takes longer.
CHECK_MINUTES = 45


class Result(StrEnum):
    PASSED = "passed"
    FAILED = "FAILED"
    SKIPPED = "skipped"
    INTERRUPTED = "interrupted"
    # Written at the start, so it is the last entry of a check that runs or whose runner was killed.
    UNFINISHED = "unfinished"
    # The check has passed on other inputs than the present ones.
    OUTDATED = "outdated"


@dataclass(frozen=True)
class Entry:
    check: str
    result: Result
    commit: str
    # The hash of `Inputs.of`.
    inputs: str
    binary: str
    minutes: float = 0
    log: str = ""
    note: str = ""


class Record:
    def __init__(self, folder: Path) -> None:
        self.folder, self.file = folder, folder / "results.jsonl"

    def lock(self) -> int:
        """Returns a descriptor that excludes other runs until its last copy is closed."""
        (self.folder / "logs").mkdir(parents=True, exist_ok=True)
        descriptor = os.open(self.folder / "lock", os.O_CREAT | os.O_RDWR, 0o644)
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return descriptor

    def add(self, entry: Entry) -> None:
        # The line break comes first, to separate this entry from one that a crash has cut short.
        with self.file.open("ab", buffering=0) as file:
            file.write(f"\n{json.dumps(asdict(entry))}".encode())

    def entries(self) -> list[Entry]:
        found = []
        for line in self.file.read_bytes().splitlines() if self.file.exists() else []:
            try:
                fields = json.loads(line)
            except ValueError:
                # An entry that was cut short counts as missing, so its check runs again.
                continue
            found.append(Entry(**fields | {"result": Result(fields["result"])}))
        return found


def history(entries: list[Entry], check: Check, inputs: Inputs) -> list[Entry]:
    """Returns the entries of a check on these inputs."""
    key = check.name, inputs.of(check)
    return [it for it in entries if (it.check, it.inputs) == key]


def has_passed(entries: list[Entry], check: Check, inputs: Inputs) -> bool:
    return [it.result for it in history(entries, check, inputs)[-1:]] == [Result.PASSED]


def print_table(entries: list[Entry], checks: list[Check], inputs: Inputs) -> Counter[str]:
    """Prints the latest result of each check, and returns how often each result occurs."""
    counts: Counter[str] = Counter()
    width, minutes = max(len(it.name) for it in checks), 0.0

    def row(name: str, commit: str, result: str, time: str, note: str) -> None:
        print(f"{name:{max(width, 5)}}  {commit:9}  {result:11}  {time:>7}  {note}".rstrip())

    row("CHECK", "COMMIT", "RESULT", "MINUTES", "NOTE")
    for check in checks:
        current = history(entries, check, inputs)
        known = current or [it for it in entries if it.check == check.name]
        if not known:
            counts["not run"] += 1
            row(check.name, "-", "not run", "-", "")
            continue
        last = known[-1]
        result, notes = last.result, [last.note]
        if not current:
            result, notes = Result.OUTDATED, [f"{last.result} on other code or another binary"]
        elif result == Result.FAILED:
            notes.append(last.log)
        elif failures := [it for it in current if it.result == Result.FAILED]:
            # A pass after a failure is a flaky check, which must stay visible.
            notes.append(f"failed earlier on the same code: {failures[-1].log}")
        if last.minutes > CHECK_MINUTES:
            notes.append(f"took more than {CHECK_MINUTES} minutes")
        counts[result] += 1
        minutes += last.minutes
        time = f"{last.minutes:.1f}" if last.minutes else "-"
        row(check.name, last.commit, result, time, "; ".join(filter(None, notes)))
    totals = ", ".join(f"{count} {result}" for result, count in counts.items())
    print(f"{totals}; their minutes add up to {minutes:.1f}")
    return counts
