"""Lists the long checks. A check should take at most 45 minutes, so split one that takes longer.

The minutes after `within` and `workload` only end a command that hangs.
"""

from dataclasses import replace
from pathlib import Path

from .check import Build, Check, Mode, Need, Reads

ALONE, OFFLINE, BESIDE = Mode.ALONE, Mode.OFFLINE, Mode.BESIDE
WITH_DOCS = Reads.BINARY | Reads.DOCS

# Precedes every command. After the build `TOOLS`, it only puts the tools on the PATH.
SETUP = ". .ci/lib.sh; . .ci/longchecks/functions.sh; install_tools"

# Precedes every other build and every check.
TOOLS = Build("tools", "true")
# Makes the default binary.
DIST = Build("dist", "install_build_tools; cargo build --locked --profile dist")
# Also builds the examples that workloads run.
TESTS = Build("tests", "build_tests")
SIMULATION = Build("simulation", "optimized_test sim --no-run")
SEARCH = Build("search", "optimized_test search --no-run")

LOOP = Need("losetup --find", "no loop device is available")
XFS = Need("grep -qw xfs /proc/filesystems || modprobe -n xfs", "the kernel has no XFS")
OVERLAY = Need(
    "grep -qw overlay /proc/filesystems || modprobe -n overlay", "the kernel has no overlayfs"
)
CGROUP2 = Need("findmnt -t cgroup2", "cgroup v2 is not mounted")
AMD64 = Need('[ "$(uname -m)" = x86_64 ]', "the machine is not x86-64")
NOT_INSTALLED = Need(
    "[ ! -e /usr/bin/holdfast ] && [ ! -e /etc/holdfast ]",
    "Holdfast is installed on this machine, and the check would remove it",
)

# The commits of the releases, newest first.
RELEASES = ["0bda1998", "ff94c85b", "aa4a335e", "7a9f6a56", "604c3a8e", "28d7c57"]
COMMAND_LINE_RELEASES = RELEASES[: RELEASES.index("aa4a335e") + 1]
SEEDS_PER_CHECK = 250
LISTS = sorted((Path(__file__).parents[2] / "tests/workloads/soak/lists").glob("*.txt"))


def with_release(commit: str, check: Check, is_optimized: bool = False) -> Check:
    """Gives the check the binary of a release, in `$release`."""
    name = f"{commit}-dist" if is_optimized else commit
    path = f"tests/upgrade/build-release {commit}{' dist' * is_optimized}"
    history = Need(
        f"[ -x target/holdfast-{name} ] || git cat-file -e {commit}",
        f"commit {commit} is not in this clone; run: git fetch --unshallow",
    )
    return replace(
        check,
        command=f"release=$({path}); {check.command}",
        builds=(*check.builds, Build(name, f"install_build_tools; {path}")),
        needs=(*check.needs, history),
    )


def upgrade(name: str, minutes: int, script: str, commit: str) -> Check:
    command = f'within {minutes} tests/upgrade/{script} "$release" "$holdfast"'
    return with_release(commit, Check(f"upgrade/{name}-{commit}", command, OFFLINE))


def simulation(first: int, count: int, is_moves: bool = False) -> list[Check]:
    name, variable = ("moves-", "SIM_MOVES=1 ") if is_moves else ("", "")
    end = first + count
    return [
        Check(
            f"simulation/{name}{start}",
            f"{variable}simulate {start} {min(SEEDS_PER_CHECK, end - start)}",
            ALONE,
            Reads.NOTHING,
            (SIMULATION,),
        )
        for start in range(first, end, SEEDS_PER_CHECK)
    ]


def workload(name: str, minutes: int, arguments: str, mode: Mode = BESIDE) -> Check:
    """A workload of tests/workloads/run. A name without a group is in the group `workloads`."""
    kind = arguments.split()[0]
    from_manual = ("clients", "runbook", "absences", "volume-backups", "self-managed", "healing")
    return Check(
        name if "/" in name else f"workloads/{name}",
        f"workload {minutes} {arguments}",
        mode,
        WITH_DOCS if kind in (*from_manual, "deployment", "soak") else Reads.BINARY,
        (TESTS,) if kind in (*from_manual, "framework", "soak") else (),
        (LOOP,),
    )


def hdfs_service(service: str) -> Check:
    steps = ["update", "move", "replace", "loss", "delete", "drain", "stop"]
    arguments = " ".join(f"{service}:{step}" for step in steps)
    return workload(f"hdfs-{service}", 60, f"hdfs {arguments}", ALONE)


def booted(scenario: str, commit: str = "") -> Check:
    """A scenario of tests/booted/run. With a commit, it also gets the package of that release."""
    name = f"booted/{scenario.replace('_', '-')}"
    check = Check(name, f"booted {scenario} {commit}", ALONE, WITH_DOCS, needs=(OVERLAY, CGROUP2))
    return with_release(commit, check) if commit else check


# The checks start in this order. Those that run side by side begin with the long ones, so that
# none of these is left to run on its own at the end.
CHECKS = [
    workload("healing/cluster", 45, "healing"),
    *(
        workload(f"{it}-twice", 60, f"{it} --host-names twice regrow")
        for it in ("zookeeper", "galera", "patroni")
    ),
    workload("etcd-twice", 60, "etcd --host-names --current-etcd twice regrow single restore"),
    workload("mysql", 60, "mysql --host-names usual regrow"),
    workload("mysql-clone", 30, "mysql --host-names clone bad_input"),
    workload("framework", 15, "framework"),
    workload("clients", 15, "clients"),
    workload("deployment", 30, "deployment"),
    workload("runbook", 30, "runbook"),
    *(workload(f"absences-{it}", 30, f"absences {it}") for it in ("path-disk", "work-dir")),
    workload("volume-backups", 15, "volume-backups"),
    *(workload(f"{it}-outages", 30, f"{it} outages") for it in ("etcd", "patroni")),
    workload("galera-password", 30, "galera password"),
    workload("zookeeper-queued", 30, "zookeeper queued"),
    workload("patroni-primary", 30, "patroni primary"),
    *(
        workload(f"{it}-clone", 30, f"{it} clone")
        for it in ("etcd", "zookeeper", "galera", "patroni")
    ),
    workload("archiving", 30, "archiving archive"),
    workload("postgres-teams", 30, "postgres teams teams_outage"),
    *(
        workload(f"postgres-{it}", 30, f"postgres {it}")
        for it in ("backups", "activity", "joining", "silence", "confined", "quorum")
    ),
    *(
        workload(f"self-managed/{it}", 30, f"self-managed {it}")
        for it in ("new", "expiry", "shared-name")
    ),
    with_release(
        "ff94c85b", workload("self-managed/converted", 30, 'self-managed converted "$release"')
    ),
    *(workload(f"soak/{it.stem}", 30, f"soak tests/workloads/soak/lists/{it.name}") for it in LISTS),
    with_release(
        RELEASES[0],
        Check("soak/campaign", "soak_campaign", ALONE, WITH_DOCS, (TESTS,), (LOOP,)),
        # Two sites with a debug build overload two cores, so that no site settles.
        is_optimized=True,
    ),
    Check("drills/masters", "master_drills 3", OFFLINE),
    Check("drills/agents", "agent_drills 3", OFFLINE),
    Check("machine-loss", "machine_loss", OFFLINE),
    *(upgrade("from", 45, "run", it) for it in RELEASES),
    *(upgrade("command-line", 15, "command-line", it) for it in COMMAND_LINE_RELEASES),
    Check("healing/power", "within 10 tests/power/run", BESIDE, Reads.NOTHING),
    Check("tests/all", "install_build_tools; within 40 tests/run --all", ALONE, Reads.DOCS, (TESTS,)),
    Check(
        "tests/system",
        "install_build_tools; within 45 tests/run --system",
        ALONE,
        Reads.DOCS,
        (TESTS,),
        (LOOP,),
    ),
    Check(
        "browser",
        'install_packages chromium; ui/check install; within 10 ui/check browser "$holdfast"',
        ALONE,
    ),
    *(
        Check(f"search/{it}", f"search 6 {it}", ALONE, Reads.NOTHING, (SEARCH,))
        for it in ("file", "framework", "service", "borrower")
    ),
    *simulation(1, 1000),
    *simulation(1, 1000, is_moves=True),
    *simulation(200_000, 500),
    *simulation(300_000, 100),
    *simulation(400_000, 250),
    *simulation(500_000, 250),
    *simulation(1_000_000, 1000),
    *simulation(2_000_000, 200),
    *simulation(3_000_000, 250),
    *simulation(4_000_000, 500),
    *simulation(5_000_000, 500),
    *simulation(6_000_000, 500),
    *simulation(7_000_000, 500),
    Check("power-loss", 'tests/porcupine/run "$holdfast" 20', ALONE, needs=(LOOP, XFS)),
    Check("degraded", 'tests/porcupine/run "$holdfast" degraded', ALONE),
    Check("disk-full", 'tests/porcupine/run "$holdfast" disk-full --rounds 20', ALONE),
    Check("failovers", 'tests/porcupine/run "$holdfast" failovers --rounds 2', ALONE),
    Check("storm", 'drill storm run storm --minutes 1.5 --report "$scratch/storm.html"', ALONE),
    Check("clients", "HOLDFAST_BIN=$holdfast within 15 tests/clients/run.sh", ALONE),
    Check("zk-clients", 'within 10 tests/clients/zk/run.sh "$holdfast" 3', ALONE, WITH_DOCS),
    Check("libmesos", "libmesos", ALONE, needs=(AMD64,)),
    Check("openapi/clients", "openapi", ALONE),
    Check("openapi/failover", 'within 15 tests/openapi/failover "$holdfast"', ALONE, WITH_DOCS),
    Check("bench/agents", "bench_agents", ALONE),
    workload("bench/silent-leader", 10, "silent-leader 3", ALONE),
    *(
        Check(
            f"full-cluster/{it}",
            f'install_packages wrk; within 20 tests/bench/full_cluster.py "$holdfast" {it}',
            ALONE,
        )
        for it in ("flood", "volumes")
    ),
    # This drill reports a master that stalls.
    workload("postgres-live-drill", 30, "postgres live_drill", ALONE),
    workload("cassandra", 90, "cassandra usual", ALONE),
    # These four are the steps that `usual` in tests/workloads/steps.py stands for.
    workload("hdfs-members", 60, "hdfs update move replace loss scale delete", ALONE),
    workload("hdfs-faults", 60, "hdfs drain masters crash stop partition dependency", ALONE),
    hdfs_service("namenode"),
    hdfs_service("journalnode"),
    *(
        workload(f"{it}-restore", 60, f"{it} restore bad_input", ALONE)
        for it in ("cassandra", "hdfs")
    ),
    *(
        workload(f"{it}-regrow", 30, f"{it} --host-names regrow", ALONE)
        for it in ("cassandra", "hdfs")
    ),
    Check(
        "install/deb",
        'install_packages binutils dpkg-dev; tests/install/run deb "$holdfast"',
        ALONE,
        WITH_DOCS,
        needs=(NOT_INSTALLED,),
    ),
    *(booted(it, RELEASES[0]) for it in ("package", "upgrade")),
    *(booted(it) for it in ("timers", "site_forms", "site_changes", "site_names")),
    *(booted(it) for it in ("reboot", "retire")),
    Check("install/cargo", "install_build_tools; tests/install/run cargo", ALONE, Reads.DOCS | Reads.HEAD),
    # The cluster tests include pages of the manual.
    *(
        Check(f"guest/{name}", f"guest {filters}", ALONE, Reads.DOCS, (TESTS,), (AMD64,))
        for name, filters in [
            ("limits", "containers::limits"),
            ("quotas", "volumes::project_quotas volumes::hard_sizes"),
        ]
    ),
]
