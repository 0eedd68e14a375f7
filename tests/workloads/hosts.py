"""A cluster from `holdfast init` with a network namespace for each host, inside those of `run`."""

import json
import os
import signal
import subprocess
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

MASTERS = [f"192.0.2.{number}" for number in (1, 2, 3)]
AGENTS = [f"192.0.2.{number}" for number in range(11, 17)]
# The hosts that the cluster knows by a name.
NAMES = {}
# Further flags of each host.
FLAGS = {}
# The number of power cuts of each host, which gives it its boot id.
POWER_CUTS = Counter()
# The servers that `run` installs outside the system's directories, and the users of their packages.
PROGRAMS = "restic etcd etcdctl etcdutl mysqld mysql cassandra nodetool cqlsh hdfs"
USERS = "mysql cassandra hdfs"
# The masters' own user.
MASTER_UID = 5050
# Ends a run that hangs. No step should come near it.
DEADLINE = int(os.environ.get("DEADLINE", "300"))


class Failed(Exception):
    """A command or request failed, or a condition does not hold."""


def require(condition, message):
    if not condition:
        raise Failed(message)


def output(*words, **options):
    try:
        done = subprocess.run(words, capture_output=True, text=True, check=False, **options)
    except subprocess.TimeoutExpired as error:
        raise Failed(error) from error
    require(done.returncode == 0, f"{' '.join(words)}: {done.stdout}{done.stderr}")
    return done.stdout


def until(probe, seconds=None):
    """Waits until `probe` does not fail, and returns its result. A long wait probes less often."""
    begin = time.monotonic()
    while (waited := time.monotonic() - begin) < (seconds or DEADLINE):
        with suppress(Failed):
            return probe()
        time.sleep(min(0.02 + waited / 4, 1))
    return probe()


def holdfast(line, **options):
    return output("./holdfast", *line.split(), **options)


def query(line, **options):
    return json.loads(holdfast(line + " -o json", **options))


def absence(listed: dict) -> str | None:
    """Returns `planned`, `brief` or `lost` for a listed agent or volume that does not serve."""
    return (listed.get("absence") or {}).get("kind")


def scalar(resource: str, amount: int) -> dict:
    return {"name": resource, "type": "SCALAR", "scalar": {"value": amount}}


def path_disk(root: str, size: int) -> dict:
    return scalar("disk", size) | {"disk": {"source": {"type": "PATH", "path": {"root": root}}}}


def shell(script):
    output("sh", "-ec", script)


def name(host):
    return NAMES.get(host, host)


def address(known_as: str | None) -> str | None:
    return next((host for host, it in NAMES.items() if it == known_as), known_as)


def name_agents() -> None:
    """Gives each agent a name that it resolves to loopback itself, as the installers of Debian and Ubuntu arrange."""
    NAMES.update({host: f"agent{number}" for number, host in enumerate(AGENTS)})
    # With --in-place, an agent would listen on its name instead of all addresses.
    for host in AGENTS:
        FLAGS[host] = f"{FLAGS.get(host, '')} --listen 0.0.0.0:5051 --advertise {name(host)}:5051"
    for reader in ["other", *AGENTS]:
        lines = [f"{'127.0.1.1' if host == reader else host} {it}\n" for host, it in NAMES.items()]
        Path(f"{reader}.hosts").write_text("127.0.0.1 localhost\n" + "".join(lines))
    shell("mount --bind other.hosts /etc/hosts")


def resolve_through(agents: list[str]) -> None:
    Path("client.conf").write_text("".join(f"nameserver {it}\n" for it in agents[:3]) + "options timeout:1\n")


def create(prepare=lambda host: None, init_flags=""):
    """Writes the configuration, and starts all hosts. `prepare` runs before each one boots."""
    masters, agents = (",".join(map(name, group)) for group in (MASTERS, AGENTS))
    holdfast(f"init --in-place --out cluster --masters {masters} --agents {agents} {init_flags}")
    os.environ.update(
        HOLDFAST_MASTER=",".join(f"{name(host)}:5050" for host in MASTERS),
        HOLDFAST_CREDENTIAL="cluster/clients/operator.json",
        HOLDFAST_TLS_CA="cluster/clients/ca.pem",
    )
    # The client asks three agents for names, of which a step may lose two. The hosts have no working resolver.
    resolve_through(AGENTS)
    shell(f"""
        echo nameserver 127.0.0.1 > host.conf
        mount --bind client.conf /etc/resolv.conf
        mkdir -p /run/netns; mount -t tmpfs none /run/netns
        mount -t tmpfs none /usr/local/sbin
        for it in {PROGRAMS}; do if path=$(command -v $it); then ln -s $path /usr/local/sbin; fi; done
        cp /etc/passwd passwd; uid=64100
        for it in {USERS}; do grep -q ^$it: passwd || echo $it:x:$((uid += 1)):65534::/nonexistent:/bin/sh >> passwd; done
        mount --bind passwd /etc/passwd
        mount -t tmpfs -o mode=755 none /mnt; mkdir -p /mnt/backups/wal; chmod 1777 /mnt/backups/wal
        ip link set lo up; ip link add br0 up address 02:00:00:00:00:01 type bridge
        ip addr add 192.0.2.254/24 dev br0""")
    for host in AGENTS:
        shell(f"truncate -s 32G {host}.img; mkfs.ext4 -q -J size=32 {host}.img")
        mount_disk(host)
    shell("chmod 711 cluster/hosts")
    for host in MASTERS:
        shell(f"chown -R {MASTER_UID}:{MASTER_UID} cluster/hosts/{name(host)}")
        replace_master_disk(host)
    for host in MASTERS + AGENTS:
        connect(host)
        prepare(host)
        boot(host)
    until(lambda: require(len(query("agent list")) == len(AGENTS), "agents are missing"))


def mount_disk(host):
    shell(f"mkdir -p cluster/data/{name(host)}; mount -o loop,noinit_itable {host}.img cluster/data/{name(host)}")


def replace_master_disk(host: str) -> None:
    """Mounts an empty disk at the work directory of a stopped master."""
    folder = Path("cluster/data", name(host), "master")
    if folder.is_mount():
        shell(f"umount {folder}; rm {host}.img")
    folder.mkdir(parents=True, exist_ok=True)
    if "NO_MASTER_DISKS" not in os.environ:
        shell(f"truncate -s 32G {host}.img; mkfs.ext4 -q -J size=32 {host}.img")
        shell(f"mount -o loop,noinit_itable {host}.img {folder}")
    os.chown(folder, MASTER_UID, MASTER_UID)


def loop_device(host):
    return output("losetup", "-nO", "NAME", "--associated", f"{host}.img").strip()


def shut_down_disk(host):
    """Stops all writes to an agent's image, without a log flush. Refuses any other file system."""
    device, root = loop_device(host), os.open(f"cluster/data/{name(host)}", os.O_DIRECTORY)
    try:
        require(device and os.stat(device).st_rdev == os.fstat(root).st_dev, f"{host} is not on its own image")
        output("xfs_io", "-x", "-c", "shutdown", "/proc/self/fd/0", stdin=root)
        with suppress(OSError):
            os.mkdir("written-after-shutdown", dir_fd=root)
            raise Failed(f"xfs_io did not shut down {host}.img")
    finally:
        os.close(root)


def connect(host):
    shell(f"""
        ip netns add {host}; ip link add v{host} up master br0 type veth peer name eth0 netns {host}
        ip -n {host} addr add {host}/24 dev eth0
        ip -n {host} link set eth0 up; ip -n {host} link set lo up""")


def cgroups_root(host):
    return f"workloads-{Path.cwd().suffix[1:]}-{host}"


def cgroups(host):
    """Lists the cgroups of a host's tasks in all hierarchies, children first."""
    found = (it for up in ("", "*/") for it in Path("/sys/fs/cgroup").glob(f"{up}{cgroups_root(host)}/*/**/"))
    return sorted({it.resolve() for it in found}, reverse=True)


def kernel_flags(host: str) -> str:
    return f"--cgroups-root {cgroups_root(host)} --boot-id boot-{POWER_CUTS[host]}"


def boot(host):
    kind = "master" if host in MASTERS else "agent"
    line = f"./holdfast {kind} --config cluster/hosts/{name(host)}/{kind}.toml {FLAGS.get(host, '')}"
    if kind == "agent":
        line += " --isolation auto"
        line += f" --dns-listen {host}:53 {kernel_flags(host)}"
    else:
        line = f"setpriv --reuid {MASTER_UID} --regid {MASTER_UID} --clear-groups {line}"
    # A copy of another host's mount would keep that file system in memory through its power cut.
    script = "".join(f"umount cluster/data/{name(it)}; " for it in AGENTS if it != host)
    if Path(f"{host}.hosts").exists():
        script += f"mount --bind {host}.hosts /etc/hosts; "
    script += f"mount --bind host.conf /etc/resolv.conf; hostname localhost; {line} >> {host}.log 2>&1 &"
    enter = ["nsenter", f"--net=/run/netns/{host}", "unshare", "--mount", "--uts"]
    output(*enter, "sh", "-ec", script, env={"PATH": "/usr/local/sbin:/usr/sbin:/usr/bin"})


def processes(host):
    return output("ip", "netns", "pids", host).split()


def thaw(pid):
    """With cgroups v1, a process that a backup has frozen does not even die."""
    with suppress(OSError):
        for line in Path("/proc", pid, "cgroup").read_text().splitlines():
            group = Path(line.partition(":freezer:/")[2])
            while "workloads-" in str(group):
                Path("/sys/fs/cgroup/freezer", group, "freezer.state").write_text("THAWED")
                group = group.parent


def send(number, pids):
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(int(pid), number)


def crash(hosts):
    """Kills every process of these hosts. All are stopped first, so that none sees another end."""
    while pids := [pid for host in hosts for pid in processes(host)]:
        send(signal.SIGSTOP, pids)
        send(signal.SIGKILL, pids)
        for pid in pids:
            thaw(pid)
        # A process leaves its namespace before it releases its ports and locks.
        until(lambda: require(not any(Path("/proc", pid).exists() for pid in pids), "processes remain"))


def unplug(host):
    shell(f"ip link set v{host} nomaster")


def plug(host):
    shell(f"ip link set v{host} master br0")


def power_off(host):
    """Unlike after `crash` alone, the agent's host loses what was not synced, and no peer sees its connections close."""
    unplug(host)
    # The processes stop first, so that none sees a disk error.
    stopped = set()
    while running := set(processes(host)) - stopped:
        send(signal.SIGSTOP, running)
        stopped |= running
    shut_down_disk(host)
    crash([host])
    # The kernel's state is lost too.
    POWER_CUTS[host] += 1
    until(lambda: [output("rmdir", str(it)) for it in cgroups(host)])
    shell(f"umount --lazy cluster/data/{name(host)}")
    until(lambda: require(not loop_device(host), f"the disk of {host} is still in use"))
    mount_disk(host)


def power_on(host):
    plug(host)
    boot(host)


def agent_pid(host):
    for pid in processes(host):
        with suppress(OSError):
            if Path("/proc", pid, "cmdline").read_text().startswith("./holdfast\0agent\0"):
                return pid
    raise Failed(f"no agent runs on {host}")


def kill_agent(host):
    """Kills only the agent's process. Its tasks keep running."""
    pid = until(lambda: agent_pid(host))
    os.kill(int(pid), signal.SIGKILL)
    until(lambda: require(not Path("/proc", pid).exists(), "the agent remains"))


def leader():
    found = [host for host, it in zip(MASTERS, query("server list"), strict=True) if it.get("leader")]
    require(found, "no leader")
    return found[0]


def kill_leader():
    old = until(leader)
    crash([old])
    until(lambda: require(leader() != old, "no new leader"))
    boot(old)


def replace_masters(snapshot):
    """Restores all masters at once on new disks, which also works while some are cut off."""
    crash(MASTERS)
    peers = ",".join(f"{number}={host}:6050" for number, host in enumerate(MASTERS, 1))
    for number, host in enumerate(MASTERS, 1):
        replace_master_disk(host)
        holdfast(f"snapshot restore {snapshot} --id {number} --peers {peers} --work-dir cluster/data/{host}/master")
        boot(host)


def restore_masters(snapshot=None, current=None):
    """Replaces all masters by a snapshot, by default a new one, and accepts what the agents have.

    `current` maps the volumes that may have moved since the snapshot to their hosts.
    """
    if not snapshot:
        snapshot = f"masters-{time.monotonic_ns()}.snap"
        holdfast(f"snapshot save {snapshot}")
    replace_masters(snapshot)

    def reconcile():
        held = query("restore status")["agents"]
        for agent in held:
            if agent["state"] == "unreconciled":
                holdfast(f"agent reconcile {agent['agent_id']} --accept --yes")
        require(not held, f"agents are held: {held}")

    current = current or {}
    until(lambda: [holdfast(f"agent inspect {host}") for host in current.values()])
    until(reconcile)
    for volume, host in current.items():
        if volume in holdfast("restore status"):
            holdfast(f"restore keep {volume} --agent {host} --yes")
    holdfast("restore finish --yes")
