"""Keeps the soak complete: each command of $HOLDFAST is in a step, or is listed with a reason."""

import ast
import os
import re
import subprocess
from fnmatch import fnmatch
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest import TestCase

FOLDER = Path(__file__).parent


def commands():
    """Returns the commands without subcommands, from their manual pages."""
    with TemporaryDirectory() as folder:
        subprocess.run([os.environ["HOLDFAST"], "man", "--dir", folder], check=True, capture_output=True)
        pages = [it.read_text().replace("\\-", "-") for it in Path(folder).iterdir()]
    return [re.search(r"\\fBholdfast (.+?)\\fR", it)[1] for it in pages if "SUBCOMMANDS" not in it]


def texts_of_steps():
    files = [*FOLDER.glob("actions/*.py"), FOLDER / "cluster.py", FOLDER / "advice.py"]
    nodes = (node for file in files for node in ast.walk(ast.parse(file.read_text())))
    return [it.value for it in nodes if isinstance(it, ast.Constant) and isinstance(it.value, str)]


def listed():
    lines = (FOLDER / "other-commands.txt").read_text().splitlines()
    return [it for line in lines if line.startswith(" ") for it in line.strip().split(", ")]


class Commands(TestCase):
    def test_each_command_is_in_a_step_or_has_a_reason(self):
        known, texts, patterns = commands(), texts_of_steps(), listed()
        self.assertIn("volume move", known)
        unlisted = [it for it in known if not any(fnmatch(it, pattern) for pattern in patterns)]
        unused = [it for it in unlisted if not any(re.search(rf"(^|holdfast \(){it}( |$)", text) for text in texts)]
        self.assertEqual(unused, [], "add a step, or a reason to other-commands.txt")
        self.assertEqual([it for it in patterns if not any(fnmatch(name, it) for name in known)], [])
