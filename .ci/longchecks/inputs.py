"""Hashes what the checks read. A result holds for as long as the hash of its check is the same.

The hash covers contents, so an uncommitted change or a new file counts, and a commit of what was
checked does not. Files that git ignores, installed tools and the environment do not count.
"""

import hashlib
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

from .check import Check, Reads


def git(*arguments: str) -> str:
    command = ["git", "--no-optional-locks", *arguments]
    # In its own session, so that Ctrl-C does not end it.
    return os.fsdecode(subprocess.check_output(command, start_new_session=True))


def digest(*parts: str) -> str:
    return hashlib.sha256(os.fsencode("\0".join(parts))).hexdigest()


def file_digest(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def is_docs(name: str) -> bool:
    return name.startswith("docs/") or name in ("README.md", "CHANGELOG.md")


def describe(name: str) -> str:
    """Returns what identifies a file of the work tree, or nothing if it was deleted."""
    path = Path(name)
    try:
        if path.is_symlink():
            return digest(name, "link", os.readlink(path))
        return digest(name, str(path.stat().st_mode & 0o100), file_digest(path))
    except (FileNotFoundError, IsADirectoryError):
        return ""


@dataclass(frozen=True)
class Inputs:
    # For the table only. A plus sign marks uncommitted changes.
    commit: str
    code: str
    others: dict[Reads, str]

    @staticmethod
    def read(binary: Path) -> Inputs:
        listed = git("ls-files", "-z", "--cached", "--others", "--exclude-standard")
        names = sorted(set(listed.split("\0")) - {""})
        code = "".join(describe(it) for it in names if not is_docs(it))
        others = {
            Reads.BINARY: file_digest(binary) if binary.is_file() else "",
            Reads.DOCS: "".join(describe(it) for it in names if is_docs(it)),
            Reads.HEAD: git("rev-parse", "HEAD^{tree}"),
        }
        commit = git("rev-parse", "--short=8", "HEAD").strip()
        return Inputs(commit + "+" * bool(git("status", "--porcelain")), digest(code), others)

    def of(self, check: Check) -> str:
        return digest(self.code, *(it for kind, it in self.others.items() if kind in check.reads))
