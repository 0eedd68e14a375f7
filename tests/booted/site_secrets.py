"""Collects the secrets of a cluster, and the places in which none of them may appear."""

import base64
import contextlib
import json
import re
import threading
from pathlib import Path

from hosts import write

# Stands in for `holdfast` on the control machine. It records each command line, which sampling
# could miss, and each token, which no file keeps.
RECORDER = """#!/bin/bash
set -o pipefail
echo "$*" >>~/commands
[[ $* == *"token create"* ]] || exec holdfast "$@"
holdfast "$@" | tee -a ~/tokens
"""
# The files of a host whose long words are all secret, and those with a key `secret`.
KEYS = "find /etc/holdfast -name '*key.pem' -o -name '*.key' | xargs -r grep -hv ^#"
CONTEXTS = "find /etc/holdfast -maxdepth 1 -name '*.toml' | xargs grep -h '^secret =' || true"


class Watch:
    """Samples the arguments and environments of all processes, for the duration of a `with`."""

    def __init__(self, site):
        self.site, self.is_done = site, threading.Event()
        self.seen = {"cmdline": set(), "environ": set()}
        self.program = site.home / "recorder"
        write(self.program, RECORDER, 0o755)
        self.thread = threading.Thread(target=self.sample)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.is_done.set()
        self.thread.join()

    def sample(self):
        while not self.is_done.wait(0.2):
            # Processes and cgroups end while they are read.
            with contextlib.suppress(OSError):
                for members in self.site.cgroups.rglob("cgroup.procs"):
                    for pid in members.read_text().split():
                        for name, seen in self.seen.items():
                            with contextlib.suppress(OSError):
                                seen.add(Path("/proc", pid, name).read_bytes())

    def check(self, output, hosts, given=(), variables=()):
        """Fails if a secret is in a playbook's output, a process list or a host's journal. The
        secrets in `variables` are restic's, which takes them from its environment."""
        home = self.site.home
        tokens = re.findall(r'"token": *"([^"]+)"', (home / "tokens").read_text())
        operator = json.loads((home / ".config/holdfast/imported/production.json").read_text())
        files = "".join(self.site.on(n, f"{KEYS}; {CONTEXTS}") for n in hosts)
        # The first line of a private key starts with its algorithm, so only its end is secret.
        words = [it[-24:] for it in re.findall(r"[\w+/]{32,}", files)]
        arguments, environments = (
            b"".join(it).decode(errors="replace") for it in self.seen.values()
        )
        assert tokens and words and "ansible-playbook" in arguments
        contents = re.findall(r'"content": "((?:[A-Za-z0-9+/=]{4})+)"', output)
        places = {
            "the output": output,
            "a file in the output": b"".join(map(base64.b64decode, contents)).decode(),
            "a process list": arguments,
            "an environment": environments,
            "a command line": (home / "commands").read_text(),
            **{f"the journal of host {n}": text for n, text in self.site.journals()},
        }
        secrets = {*tokens, operator["secret"], *words, *given, *variables}
        for place, text in places.items():
            for secret in secrets - set(variables if text is environments else ()):
                assert secret not in text, f"{place} has {secret}"
        print(f"none of {len(secrets)} secrets is in the output, a process list or a journal")
