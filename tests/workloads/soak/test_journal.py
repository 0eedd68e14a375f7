"""Shows that the checks notice each kind of violation."""

import os
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest import TestCase

from database import harm
from journal import ROLLBACK, WIPE, Journal, Violation
from member import Ledger, Voter

BEGINNING = """started 1-a db-0 t0 h1 9 0 0@none
started 2-b db-1 t1 h2 9 0 0@none
wrote 1-a 1
wrote 1-a 2
"""
AGAIN = "started 3-c db-0 t2 h3 9"
# The next lines, the loss that is allowed once, and a part of the verdict.
CASES = [
    (f"{AGAIN} 2 2@1-a", None, "safe"),
    (f"{AGAIN} 3 3@1-a", None, "safe"),
    (f"{AGAIN} 1 1@1-a", None, "lost data"),
    (f"{AGAIN} 1 1@1-a", ROLLBACK, "safe"),
    (f"{AGAIN} 0 0@none", ROLLBACK, "lost data"),
    (f"{AGAIN} 0 0@none\nwrote 3-c 1\n{AGAIN} 0 0@none", WIPE, "lost data"),
    (f"{AGAIN} 1 2@1-a", ROLLBACK, "has 1 rows"),
    (f"{AGAIN} 1 1@2-b", ROLLBACK, "data of db-1"),
    (f"{AGAIN} 2 2@1-a\nwrote 1-a 3", None, "runs twice"),
    ("signalled 1-a\nsignalled 2-b", None, "before db-0 was back"),
    (f"signalled 1-a\n{AGAIN} 2 2@1-a\nsignalled 2-b", None, "safe"),
]


class Verdicts(TestCase):
    def test_rows(self):
        for lines, loss, expected in CASES:
            with TemporaryDirectory() as folder:
                journal, verdict = Journal(Path(folder, "journal")), "safe"
                journal.path.write_text(BEGINNING)
                journal.read()
                for run in journal.runs.values():
                    run.was_available = True
                journal.allowed_losses["db-0", loss] = 1
                journal.path.write_text(f"{BEGINNING}{lines}\n")
                try:
                    journal.read()
                except Violation as violation:
                    verdict = str(violation)
                assert expected in verdict, (lines, verdict)

    def test_database(self):
        ledger = Ledger(committed=5)
        for name, position in ("a", 5), ("b", 5), ("c", 1):
            ledger.voters[name] = Voter(id=name, position=position, host=name, pid=os.getpid(), task="")
        replace = {"type": "replace", "instance": "a"}
        assert not harm(ledger, replace, "a")
        assert "another machine" in harm(ledger, replace, "d")
        assert "works" in harm(ledger, {"type": "recover"}, "a")
        for name, violations in ("b", 0), ("a", 1):
            with ledger.keeping_quorum("a stop"):
                ledger.voters[name]["pid"] = 0
            assert len(ledger.violations) == violations
            assert "no quorum" in harm(ledger, replace, "a")
        del ledger.voters["b"]
        assert "newest data" in harm(ledger, {"type": "mark_gone"}, "a")
