"""Takes the example framework through faults, once with operation ids and once without.

Each copy has only the rights of a team. After each step, both must write again with all their rows.
"""

import os
import signal
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path

import hosts
from hosts import Failed, holdfast, query, require, until
from keeper import Keeper
from soak.journal import WIPE, Journal, Violation
from steps import WAIT, show

ALLOCATION_INTERVAL = 1
KILLS = 10


def start(name: str, *flags: str) -> Keeper:
    Path("context.toml").write_text(holdfast(f"principal create {name} --role {name}"))
    holdfast("context import context.toml")
    credential = f"--credential=config/holdfast/imported/{name}.json"
    return Keeper(name, Journal(Path(f"{name}.journal").resolve()), [credential, *flags])


def check(keepers: list[Keeper]) -> None:
    for keeper in keepers:
        until(keeper.check)
    rows = {it: it.latest().count for it in keepers}
    until(lambda: require(all(it.latest().count > rows[it] for it in keepers), "no writes"))


def used_hosts(keepers: list[Keeper]) -> list[str]:
    return sorted({it.latest().host for it in keepers})


def undisturbed(keepers: list[Keeper], state: str, action: Callable[[], object]) -> None:
    """After the action, each framework must hear this state of its task, which keeps running."""
    before = [(it, it.latest(), len(it.log.read_text())) for it in keepers]
    action()

    def have_heard() -> None:
        for keeper, run, offset in before:
            require(f"{state} {run.task}" in keeper.log.read_text()[offset:], f"no {state}")

    until(have_heard)
    require(all(run.exists() for _, run, _ in before), "a task has ended")


def failover(keepers: list[Keeper]) -> None:
    undisturbed(keepers, "TASK_RUNNING", hosts.kill_leader)
    # The second failover overlaps the replacement of the tasks.
    for keeper in keepers:
        keeper.kill_task()
    hosts.kill_leader()


def restart(keepers: list[Keeper]) -> None:
    undisturbed(keepers, "TASK_RUNNING", lambda: [it.restart() for it in keepers])


def reboot(keepers: list[Keeper]) -> None:
    for host in used_hosts(keepers):
        hosts.power_off(host)
        hosts.power_on(host)


def unreachable(keepers: list[Keeper]) -> None:
    cut = used_hosts(keepers)
    undisturbed(keepers, "TASK_UNREACHABLE", lambda: [hosts.unplug(it) for it in cut])
    undisturbed(keepers, "TASK_RUNNING", lambda: [hosts.plug(it) for it in cut])


def grow(keepers: list[Keeper]) -> None:
    for keeper in keepers:
        keeper.grow()


def split(keepers: list[Keeper]) -> None:
    """Moves each volume without its CPUs and memory, while its framework cannot launch."""
    for keeper in keepers:
        keeper.process.send_signal(signal.SIGSTOP)
        keeper.kill_task()
        until(lambda it=keeper: holdfast(f"volume move {it.name} --dry-run"))
        holdfast(f"volume move {keeper.name} --keep-source 0s {WAIT}")
        keeper.process.send_signal(signal.SIGCONT)


def retire(keepers: list[Keeper]) -> None:
    for host in used_hosts(keepers):
        holdfast(f"agent drain {host} --move-reservations --yes {WAIT}")
        holdfast(f"agent gone {host} --yes")
        hosts.crash([host])


def masters(keepers: list[Keeper]) -> None:
    """The backup has neither the running tasks nor the current size of their volumes."""
    snapshot = f"masters-{time.monotonic_ns()}.snap"
    holdfast(f"snapshot save {snapshot}")
    grow(keepers)
    check(keepers)
    unknown = [it.latest() for it in keepers]
    hosts.restore_masters(snapshot)
    until(lambda: require(not any(it.exists() for it in unknown), "an unknown task still runs"))


def remnant(keepers: list[Keeper]) -> None:
    """Each starts over beside a reserved disk, as after a purge that was cut short."""
    for keeper in keepers:
        name, host = keeper.name, keeper.latest().host
        keeper.release()
        keeper.journal.allowed_losses[name, WIPE] += 1
        flags = f"--agent {host} --role {name} --resources disk:20 --label keeper={name}"
        holdfast(f"reservation create {flags} {keeper.flags[0]}")
        keeper.start(keeper.command)


def benchmark(keepers: list[Keeper]) -> None:
    """Reports the time from SIGKILL until the next task has read the volume."""
    times = []
    for number in range(KILLS):
        keeper = keepers[number % len(keepers)]
        # The kills cover all phases of the allocator's cycle.
        time.sleep(ALLOCATION_INTERVAL * number / KILLS)
        killed, begin = keeper.latest(), time.monotonic()
        keeper.kill_task()
        while keeper.latest() is killed:
            require(time.monotonic() < begin + hosts.DEADLINE, f"{keeper.name} does not return")
            time.sleep(0.005)
        times.append(time.monotonic() - begin)
    target = ALLOCATION_INTERVAL + 0.5
    print(
        f"  back on its volume: median {statistics.median(times):.2f} s, worst {max(times):.2f} s; "
        f"{sum(it <= target for it in times)} of {KILLS} kills within the target of {target} s"
    )


def release(keepers: list[Keeper]) -> None:
    folders = [Path(f"cluster/data/{it.latest().host}/agent/volumes/roles") for it in keepers]
    for keeper, folder in zip(keepers, folders, strict=True):
        require(any(folder.glob(f"{keeper.name}/*")), f"{folder} lacks the volume")
        keeper.release()
        has_feedback = "OPERATION_FINISHED" in keeper.log.read_text()
        require(has_feedback == ("--operation-ids" in keeper.flags), "wrong operation feedback")
    for kind in "reservation", "volume":
        require(not query(f"{kind} list"), holdfast(f"{kind} list"))
    until(lambda: require(not any(any(it.glob("*/*")) for it in folders), "data is left"))


STEPS = [benchmark, failover, restart, reboot, unreachable, grow, split, remnant, retire, masters]


def main(folder: str, _workload: str, *names: str) -> None:
    known = {it.__name__: it for it in STEPS}
    if unknown := set(names) - set(known):
        sys.exit(f"unknown step '{min(unknown)}'; choose from: {' '.join(known)}")
    os.chdir(folder)
    os.environ["XDG_CONFIG_HOME"] = str(Path("config").resolve())
    del hosts.AGENTS[3:]
    flags = f"--allocation-interval {ALLOCATION_INTERVAL}secs --agent-ping-timeout 2secs"
    hosts.FLAGS.update(dict.fromkeys(hosts.MASTERS, flags))
    try:
        hosts.create()
        keepers = [start("with-ids", "--operation-ids"), start("without-ids")]
        check(keepers)
        for name in names or known:
            begin = time.monotonic()
            known[name](keepers)
            check(keepers)
            rows = " and ".join(str(it.latest().count) for it in keepers)
            print(f"framework {name}: ok in {time.monotonic() - begin:.0f} s, {rows} rows")
        release(keepers)
        print("framework release: ok, nothing is left")
    except (Failed, Violation):
        show("tail -n 15 ./*.log; ./holdfast reservation list; ./holdfast doctor")
        raise


if __name__ == "__main__":
    main(*sys.argv[1:])
