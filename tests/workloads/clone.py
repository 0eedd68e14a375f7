"""Clones a clustered example under writes, and takes the original back to its backups."""

import restore
from hosts import holdfast, require, until
from steps import WAIT, Trial, instances


def start_clone(trial: Trial, keys: set[str]) -> None:
    """The clone needs other hosts, because its ports are fixed."""
    database, members = trial.database, [f"copy-{index}.copy.holdfast" for index in range(trial.count)]
    holdfast(f"service clone {trial.service} copy {WAIT}")
    require(all(it["stopped"] for it in instances("copy")), "the clone has started by itself")
    holdfast(f"service start copy {WAIT}")
    until(lambda: database.write(getattr(database, "primary", members[0]).replace(trial.service, "copy"), "-1"))

    def is_apart() -> None:
        for member in members:
            require(database.size(member) == trial.count, f"{member} counts other members")
            require(keys | {"-1"} <= set(database.read(member)), f"{member} lacks keys")

    until(is_apart)
    trial.check()
    require("-1" not in database.read(trial.member(0)), "the original has a write of the clone")
    require(trial.written[-1][0] not in database.read(members[0]), "the clone has a write of the original")
    holdfast(f"service delete copy --delete-volumes {WAIT}")


def run(trial: Trial) -> None:
    name, captured = trial.service, restore.back_up(trial)
    tasks = [it["task_id"] for it in instances(name)]
    start_clone(trial, {key for key, at in trial.written if at < captured})
    require(tasks == [it["task_id"] for it in instances(name)], "a member of the original has restarted")
    print(f"the original kept all {len(trial.written)} writes and its members")
    restore.restore(trial, captured)
