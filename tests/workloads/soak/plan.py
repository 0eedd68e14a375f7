"""Lists of steps: their text, their choice by a seed, and the ordered pairs that they try.

    site 7 release                 # the seed of the set-up, which starts on the last release
    lose_disk orders 51873 +3      # a kind, an owner, its own seed, and the steps that it lasts
    settle                         # all faults end, the operator repairs, and the checks run
    remove_everything              # nothing may be left afterwards
    database 7                     # incidents of a replicated database, on the empty cluster
"""

from collections import Counter
from dataclasses import dataclass
from random import Random

from actions import KINDS
from campaign import pairs
from data import OWNERS

STEPS_PER_ROUND = 12
PHASES = {"site": range(1, 3), "settle": [0], "remove_everything": [0], "database": [1]}


@dataclass
class Line:
    kind: str
    owner: str
    number: int
    duration: int

    def __str__(self):
        return f"{self.kind} {self.owner} {self.number} +{self.duration}"


def parse(text):
    """Returns a `Line` for each step, and a list of words for each other line."""
    lines = []
    for number, line in enumerate(text.splitlines(), 1):
        match line.partition("#")[0].split():
            case []:
                continue
            case [kind, owner, seed, duration] if kind in KINDS and owner in OWNERS:
                lines.append(Line(kind, owner, int(seed), int(duration)))
            case [phase, *values] if len(values) in PHASES.get(phase, []):
                lines.append([phase, *values])
            case _:
                raise ValueError(f"line {number} is no step: {line}")
    if not lines or isinstance(lines[0], Line) or lines[0][0] != "site":
        raise ValueError("the first line must be `site SEED`")
    return lines


def to_text(lines):
    return "".join(f"{it if isinstance(it, Line) else ' '.join(it)}\n" for it in lines)


def possible_pairs():
    """A site is upgraded only once."""
    return {(first, second) for first in KINDS for second in KINDS} - {("upgrade", "upgrade")}


def generate(seed, rounds, tried=frozenset(), has_release=False):
    """Chooses each step at random among those that add the most pairs to the `tried` ones."""
    rng, tried = Random(seed), set(tried)
    # Swarm testing: a run with fewer kinds of steps tries more of their combinations.
    kinds = rng.sample(sorted(KINDS.keys() - {"upgrade"}), len(KINDS) * 2 // 3)
    lines, uses = [["site", str(seed), *["release"] * has_release]], Counter()
    for number in range(rounds):
        # Most steps of a round concern one owner, or they would rarely conflict.
        focus, chosen = rng.choice(OWNERS), []
        upgrade_at = rng.randrange(STEPS_PER_ROUND) if has_release and number == 0 else None
        for index in range(STEPS_PER_ROUND):
            gains = {it: len({(first, it) for first in chosen} - tried) for it in kinds}
            kind = max(rng.sample(kinds, 8), key=lambda it: (gains[it], -uses[it]))
            chosen.append("upgrade" if index == upgrade_at else kind)
            uses[chosen[-1]] += 1
            tried |= pairs(chosen)
            owner = focus if rng.random() < 0.6 else rng.choice(OWNERS)
            lines.append(Line(chosen[-1], owner, rng.randrange(100_000), rng.choice([0, 1, 2, 4, 8])))
        lines.append(["settle"])
    return [*lines, ["remove_everything"], *[["database", str(seed)]] * (seed % 4 == 0)]
