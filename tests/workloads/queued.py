"""Queues two drains and the restart of every member at once. Two of three must run throughout."""

import os
import time
from concurrent.futures import ThreadPoolExecutor

from hosts import holdfast, require
from steps import WAIT, Trial, instances


def run(trial: Trial) -> None:
    for number in range(int(os.environ.get("ROUNDS", "10"))):
        start, members = time.monotonic(), instances(trial.service)
        drained = [members[(number + offset) % 3]["host"] for offset in (0, 1)]
        lines = [f"agent drain {host} --move-volumes --yes" for host in drained]
        lines += [f"service restart {it['name']}" for it in members]
        with ThreadPoolExecutor(len(lines)) as pool:
            commands = [pool.submit(holdfast, f"{line} {WAIT}") for line in lines]
            while not all(it.done() for it in commands):
                down = [it["name"] for it in instances(trial.service) if it["state"] != "running"]
                require(len(down) <= 1, f"down together: {down}")
                time.sleep(0.2)
            for command in commands:
                command.result()
        for host in drained:
            holdfast(f"agent reactivate {host}")
        trial.check()
        print(f"round {number + 1}: longest time without a write {trial.longest_gap(start):.1f} s")
