"""Shows that the writer drops only a row that it has never reported."""

import os
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest import TestCase

WRITER = Path(__file__).with_name("writer.sh")
# The file after a crash, and the count and the last row that the next start reports.
CASES = [
    (b"", "0 0@none"),
    (b"1@a\n2@a\n", "2 2@a"),
    (b"1@a\n2@", "1 1@a"),
    (b"1@a\n\0\0\0\0", "1 1@a"),
    (b"\0\0\0\0", "0 0@none"),
]


class Recovery(TestCase):
    def test_unfinished_rows(self):
        for content, expected in CASES:
            with TemporaryDirectory() as folder:
                Path(folder, "main").mkdir()
                Path(folder, "main/rows").write_bytes(content)
                variables = {"PATH": os.environ["PATH"], "JOURNAL": "journal", "ROWS": "0"}
                subprocess.run(["bash", WRITER], cwd=folder, env=variables, check=True)
                started = Path(folder, "journal").read_text().split()
                assert " ".join(started[-2:]) == expected, (content, started)
