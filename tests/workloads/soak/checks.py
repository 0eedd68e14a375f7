"""The conditions that a cluster must reach once its faults are repaired. Each raises `Failed`."""

import socket
import struct
from contextlib import suppress
from pathlib import Path

import hosts
from cluster import PATH_DISK, TOKEN_PREFIX, agent_states, instances, open_jobs
from hosts import AGENTS, Failed, holdfast, query, require
from journal import is_available, service_of


def expect(subject, actual, expected):
    require(actual == expected, f"{subject}: expected {expected}, found {actual}")


def is_trashed(volume):
    return volume.get("restorable_for") is not None


def resolve(server, name):
    """Returns the only address that an agent's DNS server has for a name."""
    labels = b"".join(bytes([len(it)]) + it.encode() for it in f"{name}.".split("."))
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(2)
        try:
            client.sendto(struct.pack("!6H", 1, 0, 1, 0, 0, 0) + labels + b"\0\1\0\1", (server, 53))
            response = client.recv(512)
        except OSError as error:
            raise Failed(f"DNS on {server}: {error}") from error
    expect(f"records for {name} on {server}", struct.unpack("!3H", response[6:12]), (1, 0, 0))
    return socket.inet_ntoa(response[-4:])


def matches_definitions(cluster):
    wanted, serving = cluster.wanted(), cluster.journal.serving()
    expect("serving instances", sorted(serving), sorted(wanted))
    listed = {it["name"]: (it["host"], is_available(it)) for it in instances()}
    expect("listed instances", listed, {name: (it.host, True) for name, it in serving.items()})
    expect("agents", agent_states(), {host: "active" for host in AGENTS})
    # On a busy machine, there may always be a scheduled backup running.
    expect("open jobs", open_jobs(except_kind="backup"), [])
    for name, run in serving.items():
        expect(f"settings of {name}", run.settings, (wanted[name]["env"]["RELEASE"], cluster.token))
        for server in AGENTS:
            address = resolve(server, f"{name}.{service_of(name)}.holdfast")
            expect(f"address of {name} on {server}", address, run.host)
    volumes = [(it["id"], it["size"]) for it in query("volume list") if not is_trashed(it)]
    # An instance that was scaled away keeps its volumes. A second copy on a host has a suffix.
    volumes = [
        (it.partition(".")[0], size) for it, size in volumes if it.rpartition("-")[0] in wanted
    ]
    defined = [(f"{n}-{it['name']}", it["size"]) for n in wanted for it in wanted[n]["volumes"]]
    expect("volumes", sorted(volumes), sorted(defined))
    reservations = [it for it in query("reservation list") if it["role"] == "db"]
    reserved = sum(it["quantities"].get("mem", 0) for it in reservations)
    expect("reserved memory", reserved, sum(it["resources"]["mem"] for it in wanted.values()))


def is_spread_and_movable(cluster):
    """Nothing that earlier jobs have left on a host may keep an instance from moving there."""
    serving = cluster.journal.serving()
    for name in serving:
        used = [run.host for other, run in serving.items() if service_of(other) == service_of(name)]
        require(len(used) == len(set(used)), f"{service_of(name)} runs on {used}")
        for host in AGENTS:
            if host not in used:
                holdfast(f"service move {name} --dry-run --to {host}")


def listed_backups_exist():
    for backup in query("backup list"):
        stored = Path(backup["repository"], "snapshots").glob(backup["snapshot"] + "*")
        require(any(stored), f"the repository lacks the backup {backup['backup_id']}")


def nothing_is_below_the_mounts() -> None:
    """Only the hosts mount their disks, so this process sees the directory below all of them."""
    expect("files below the mount point", list(Path(PATH_DISK).glob("*")), [])


def nothing_is_left():
    for kind in "service", "volume", "reservation":
        expect(f"{kind} list", query(f"{kind} list"), [])
    expect("open jobs", open_jobs(), [])
    for host in AGENTS:
        expect(f"cgroups of {host}", hosts.cgroups(host), [])
        agent, folder = hosts.agent_pid(host), Path(f"cluster/data/{host}/agent").resolve()
        expect(f"processes on {host}", hosts.processes(host), [agent])
        mounts = Path(f"/proc/{agent}/mounts").read_text().splitlines()
        expect(f"mounts on {host}", [it for it in mounts if f"{folder}/" in it], [])
        for parent in ".leftovers", ".staging/*", ".trash/*", "secret-files", "transfers":
            expect("temporary files", list(folder.parent.glob(f"*/{parent}/*")), [])
        expect("volume directories", list(folder.parent.glob("*/volumes/*/db/*")), [])
        for file in filter(Path.is_file, folder.parent.rglob("*")):
            with suppress(FileNotFoundError):
                require(TOKEN_PREFIX.encode() not in file.read_bytes(), f"{file} holds a secret")


def nothing_panicked():
    for file in Path().glob("*.log"):
        lines = file.read_text(errors="replace").splitlines()
        expect(f"panics in {file}", [line for line in lines if "panicked" in line], [])
