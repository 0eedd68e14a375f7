"""Follows Patroni's primary by its name, through an update and the loss of its host."""

import hosts
from hosts import holdfast, query, require, until
from steps import Trial, instances


def timeline(trial: Trial) -> int:
    """Each promotion starts a timeline, whose number begins the names of the WAL's files."""
    text = "SELECT pg_walfile_name(pg_current_wal_lsn())"
    return int(until(lambda: trial.database.sql(trial.database.primary, text))[:8], 16)


def primary() -> str:
    found = query("service inspect patroni")["primaries"]
    require(len(found) == 1, f"the primaries are {found}")
    return str(found[0])


def run(trial: Trial) -> None:
    before = timeline(trial)
    trial.update()
    trial.check()
    switchovers = timeline(trial) - before
    require(switchovers == 1, f"the update took {switchovers} switchovers")
    print("the update took one switchover")

    old = until(primary)
    host = next(it["host"] for it in instances("patroni") if it["name"] == old)
    hosts.power_off(host)
    until(lambda: require(primary() != old, "the lost member is still the primary"))
    wanted = len(trial.written) + 3
    until(lambda: require(len(trial.written) >= wanted, f"no writes: {trial.last_error}"))
    print(holdfast("service inspect patroni"))
    hosts.power_on(host)
