"""Changes Galera's password as the manual says: first in the database, and then the secret."""

import time
from concurrent.futures import ThreadPoolExecutor

import databases
from hosts import holdfast, query, require, until
from steps import WAIT, Trial, instances


def run(trial: Trial) -> None:
    before, password = {it["task_id"] for it in instances(trial.service)}, "another"
    trial.database.sql(trial.member(0), f"SET PASSWORD = PASSWORD('{password}')")
    databases.PASSWORD = password
    # The checks still log in with the old one.
    until(lambda: require(query(f"service inspect {trial.service}")["ready"] == 0, "a member is ready"))
    holdfast(f"secret set {trial.service}-password --role db --from-file -", input=password)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(holdfast, f"service apply -f {trial.file} {WAIT}")
        while not waiting.done():
            down = [it["name"] for it in instances(trial.service) if it["state"] != "running"]
            require(len(down) <= 1, f"down together: {down}")
            time.sleep(0.2)
        waiting.result()
    require(before.isdisjoint(it["task_id"] for it in instances(trial.service)), "an old task runs")
