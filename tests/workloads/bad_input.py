"""Applies an example that cannot run. `service inspect` must show the cause, and no data may be lost."""

import re

from hosts import holdfast, require, until
from steps import WAIT, Trial


def shows(service: str, cause: str) -> None:
    def find() -> str:
        text = holdfast(f"service inspect {service}")
        found = re.search(f".*({cause}).*", text)
        require(found, text)
        return found[0] if found else ""

    print(until(find).strip())


def run(trial: Trial) -> None:
    original = trial.file.read_text()
    faults = [
        ("\nenv:\n", "\nenv:\n  PATH: /usr/bin\n", "not found"),
        (r"(?m)^(resources: .*mem: )\w+", r"\g<1>16MiB", "(?i:memory|heap)"),
    ]
    for old, new, cause in faults:
        trial.edit(trial.service, lambda it, old=old, new=new: re.sub(old, new, it))
        holdfast(f"service apply -f {trial.file}")
        shows(trial.service, cause)
        trial.file.write_text(original)
        holdfast(f"service apply -f {trial.file} {WAIT}")
        trial.check()
