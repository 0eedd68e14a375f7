"""Routine jobs on the masters: leadership, membership, addresses, drills and the upgrade."""

from functools import partial

from commands import ask, log, must
from hosts import Failed, require, shell
from installed import MASTER_DIR
from machines import MASTER, path
from programs import TIMERS

from .step import Skipped, kind


def require_voters(cluster, without=None):
    found = {host: it["role"] for host, it in cluster.servers().items()}
    wanted = {host: "voter" for host in cluster.masters if host != without}
    require(found == wanted, f"the masters are {found}, and should be {list(wanted)}")


def trusts_a_retired_authority(cluster, host):
    trusted = path(host, "/etc/holdfast/master/ca.pem").read_text()
    return any(it in trusted for it in cluster.retired_authorities)


def add_master(cluster, host, flags=""):
    """Returns the stages in which a host joins as a master."""

    def join():
        try:
            cluster.join(host, f"--for master {flags}")
        except Failed as error:
            # `join` recognizes a former master by its authorities, so only a host that has missed
            # a rotation may be taken for one of another cluster.
            if "move the data away" in str(error) and trusts_a_retired_authority(cluster, host):
                log(f"  the old data of {host} is moved away")
                shell(f"mv {path(host, MASTER_DIR)}/* $(mktemp -d -p .)")
            raise

    def start():
        cluster.masters += [host] * (host not in cluster.masters)
        cluster.systemctl("enable --now", host, MASTER)

    return [join, start]


def restart_each(cluster, group):
    """Returns the stages of a rolling restart."""

    def require_back(host):
        if host in cluster.masters:
            require(ask(f"server status --master {host}:5050"), f"{host} is down")
            require(not any(it.get("error") for it in ask("server status")), "a master is down")

    def restart(host):
        # A host with a fault starts the installed program when it is repaired.
        if host not in cluster.off and (host, cluster.unit_of(host)) in cluster.enabled:
            require(not any(host in it.locks for it in cluster.jobs), f"{host} is busy")
            cluster.systemctl("restart", host)

    return [partial(stage, host) for host in group for stage in (restart, require_back)]


@kind
def transfer_leader(step):
    number = step.one_of(*(it["id"] for it in ask("server list")))
    step.attempt(f"server transfer-leader {number}")


@kind
def restart_master(step):
    step.cluster.systemctl("restart", step.master())


@kind
def replace_master(step):
    """A new host takes the place of one that runs or is dead."""
    cluster, old = step.cluster, step.master()
    number, how = cluster.servers()[old]["id"], step.one_of("running", "dead", "by hand")
    new = cluster.add_host(MASTER)
    if how == "dead":
        cluster.power_off(old)
    stages = add_master(cluster, new, "" if how == "by hand" else f"--replaces {number}")

    def remove():
        if old in cluster.servers():
            require_voters(cluster)
            must(f"server remove {number} --yes")

    stages += [remove] * (how == "by hand")
    step.later(*stages, partial(require_voters, cluster, old), partial(cluster.remove_host, old))


@kind
def wipe_master(step):
    """The master starts on an empty disk or a damaged file, and is replaced on its host."""
    cluster, host = step.cluster, step.master()
    number = cluster.servers()[host]["id"]
    cluster.kill(host)
    if step.rng.getrandbits(1):
        cluster.replace_disk(host, MASTER_DIR)
    else:
        log(f"  the log of {host} is overwritten")
        shell(f"dd if=/dev/zero of={path(host, MASTER_DIR)}/raft-log.redb count=16 conv=notrunc")
    cluster.systemctl("start", host)

    def require_replaced():
        require(number not in [it["id"] for it in ask("server list")], f"{number} is a member")
        require_voters(cluster)

    stop = partial(cluster.systemctl, "stop", host)
    step.later(stop, *add_master(cluster, host, f"--replaces {number}"), require_replaced)


@kind
def readdress_masters(step):
    cluster = step.cluster
    step.lock("masters")
    ids = {host: it["id"] for host, it in cluster.servers().items()}
    moves = {old: cluster.new_address() for old in cluster.masters}
    mapping = ",".join(f"{ids[old]}={new}" for old, new in moves.items())
    is_prepared = step.rng.getrandbits(1) and not cluster.is_release

    missed = set() if is_prepared else set(TIMERS)
    prepare = [partial(must, f"server readdress --prepare {mapping}")]
    prepare += cluster.timers.announce(missed)

    issued = cluster.issued

    def renew_files():
        cluster.timers.known = list(moves.values())
        # A file that was issued since the announcement has only the old addresses.
        cluster.timers.outdated |= missed if issued == cluster.issued else set(TIMERS)

    def move():
        for old, new in moves.items():
            cluster.readdress(old, new)

    def restart(host):
        must(f"server readdress {mapping}", host=host)
        cluster.systemctl("restart", host)

    addresses = ",".join(f"{it}:5050" for it in moves.values())
    step.later(
        *prepare * is_prepared,
        move,
        *(partial(restart, host) for host in moves.values()),
        lambda: is_prepared or must(f"context update --master {addresses}"),
        renew_files,
        partial(require_voters, cluster),
    )


@kind
def run_drill(step):
    step.cluster.timers.start("drill", "--rounds=1")


@kind
def upgrade(step):
    """Restarts each host with this release, may roll all of them back once, and finishes."""
    cluster = step.cluster
    if not cluster.can_upgrade:
        raise Skipped("there is no later release")
    step.lock("masters", "machines")
    cluster.can_upgrade = False

    def install(release, order):
        stages = restart_each(cluster, (cluster.masters + cluster.agents)[::order])
        return [partial(cluster.install, release), *stages]

    def finish():
        must("upgrade finish --yes")
        # A restore may go back to the earlier level.
        cluster.undone.add("upgrade finish --yes")
        cluster.is_release = False

    there_and_back = install("current", 1) + install("release", -1)
    step.later(*there_and_back * step.rng.getrandbits(1), *install("current", 1), finish)
