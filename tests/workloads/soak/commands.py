"""Runs the operator's commands, prints each as it was typed, and classifies its outcome."""

import re
import shlex
import subprocess
import time
from enum import Enum
from typing import NamedTuple

import hosts
from hosts import require
from journal import Violation

# A command that is still waiting after this many seconds is interrupted.
TIMEOUT = 20
BEGIN = time.monotonic()
INTERNAL_ERROR = re.compile(r"500 Internal Server Error|report this as a bug|panicked at")
UNKNOWN_USAGE = re.compile(r"unexpected argument|unrecognized subcommand|required arguments")

Outcome = Enum("Outcome", "DONE REFUSED UNKNOWN")
OUTCOMES = {0: Outcome.DONE, 3: Outcome.UNKNOWN, 4: Outcome.UNKNOWN, 124: Outcome.UNKNOWN}


class Result(NamedTuple):
    outcome: Outcome
    output: str
    errors: str

    def __bool__(self):
        return self.outcome == Outcome.DONE

    @property
    def is_refused(self):
        return self.outcome == Outcome.REFUSED

    def required(self):
        require(self, self.errors or "the command was interrupted")
        return self.output.strip()


def log(text):
    print(f"[{time.monotonic() - BEGIN:6.1f}] {text}")


def ask(line):
    return hosts.query(line, timeout=TIMEOUT)


def require_no_internal_error(source, text):
    if found := next(filter(INTERNAL_ERROR.search, text.splitlines()), None):
        raise Violation(f"internal error of {source}: {found}")


def execute(command, host=None, stdin="", timeout=TIMEOUT, program="holdfast", is_quiet=False):
    """Runs a command on the operator's machine, or as root on a host."""
    words = [program, *(shlex.split(command) if isinstance(command, str) else command)]
    line = shlex.join(words)
    words = ["timeout", "--kill-after=2", str(timeout), *words]
    words = ["/usr/local/bin/ssh", host, shlex.join(words)] if host else words
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, check=False)
    code = 124 if done.returncode in (137, -9) else done.returncode
    result = Result(OUTCOMES.get(code, Outcome.REFUSED), done.stdout, done.stderr)
    reason = " ".join(done.stderr.split())[:400]
    verdict = "interrupted" if code == 124 else result.outcome.name.lower()
    shown = re.sub(r"(--token) \S+", r"\1 TOKEN", line)
    if not is_quiet:
        log(f"  {f'{host}: ' if host else ''}{shown}" + ("" if result else f"  # {verdict} {reason}"))
    require_no_internal_error(f"`{shown}`", done.stderr)
    if code == 2 and UNKNOWN_USAGE.search(done.stderr):
        raise SyntaxError(f"`{shown}`: {reason}")
    return result


def must(command, **options):
    """Returns the output of a command, or raises `Failed`."""
    return execute(command, **options).required()
