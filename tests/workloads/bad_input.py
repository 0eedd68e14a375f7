"""Applies an example that cannot run. `service inspect` must show the cause, and no data may be lost."""

import re

from hosts import AGENTS, holdfast, name, require, until
from steps import WAIT, Trial, instances


def shows(service: str, cause: str) -> None:
    def find() -> str:
        text = holdfast(f"service inspect {service}")
        found = re.search(f".*({cause}).*", text)
        require(found, text)
        return found[0] if found else ""

    print(until(find).strip())


def too_few_agents(trial: Trial) -> None:
    spare = set(AGENTS) - {it["host"] for it in instances(trial.service)}
    for host in spare:
        holdfast(f"agent deactivate {name(host)}")
    holdfast(f"service scale {trial.service} 4")
    shows(trial.service, f"{trial.service}-3: .*agent")
    holdfast(f"service scale {trial.service} 3 {WAIT}")
    for host in spare:
        holdfast(f"agent reactivate {name(host)}")
    trial.check()


def run(trial: Trial) -> None:
    too_few_agents(trial)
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
