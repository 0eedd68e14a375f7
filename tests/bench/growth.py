#!/usr/bin/env python3
"""Goal S4 with emulated agents: how the leader's processor time grows with agents, frameworks and
reservations per agent. Runs `holdfast bench agents` at two sizes of each, on fresh clusters."""

import argparse
import math
import re
import subprocess
import tempfile

BASE = {"count": 2_000, "frameworks": 20, "reservations": 10, "tasks": 2}

# The flag that grows, by which factor, and the largest exponent that is wanted of what.
GROWTHS = [
    ("count", 8, 1.1, ["agent", "offer", "reservation", "task"]),
    ("frameworks", 10, 0.3, ["offer"]),
    ("reservations", 10, 0.1, ["reservation"]),
]


def costs(flags, sizes):
    """Microseconds of the leader for each thing, by its noun."""
    with tempfile.TemporaryDirectory() as folder:

        def holdfast(*words):
            return subprocess.check_output([flags.holdfast, *words, "--dir", folder], text=True)

        holdfast("dev", "--detach", "--agents=0", f"--port={flags.port}")
        try:
            sizes = dict(sizes, connections=sizes["count"] // 100)
            said = holdfast("bench", "agents", *(f"--{name}={n}" for name, n in sizes.items()))
        finally:
            holdfast("dev", "stop")
    return {noun: int(time) for time, noun in re.findall(r"(\d+) µs per (\w+)", said)}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--holdfast", default="target/dist/holdfast", help="the program")
    parser.add_argument("--port", type=int, default=9050, help="first port [default: 9050]")
    flags = parser.parse_args()
    small = costs(flags, BASE)
    for name, factor, goal, nouns in GROWTHS:
        large = costs(flags, {**BASE, name: BASE[name] * factor})
        for noun in nouns:
            # That of agents is the exponent of the whole, the others are of one operation.
            exponent = math.log(large[noun] / small[noun], factor) + (name == "count")
            print(
                f"--{name} {BASE[name]} x {factor}: {small[noun]}, then {large[noun]} µs per "
                f"{noun}; exponent {exponent:.2f}, at most {goal} wanted"
            )


if __name__ == "__main__":
    main()
