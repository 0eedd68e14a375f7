"""The conditions that a cluster must reach once its faults are repaired. Each raises `Failed`."""

import base64
import http.client
import json
import socket
import ssl
import struct
from contextlib import suppress
from pathlib import Path

import hosts
from cluster import FILE, TOKEN_PREFIX, agent_states, instances, open_jobs, open_purges
from commands import TIMEOUT, ask, execute, must
from data import BORROWED, PLAIN, VOLUMES, members, owner_of
from hosts import Failed, holdfast, require, until
from journal import Violation, is_available, service_of
from machines import AGENT, DATA_DIR, WORK_DIR, path
from programs import is_trashed

# Each is refused, also while the cluster is well.
BAD_COMMANDS = [
    f"volume shrink {PLAIN} --by 4000",
    "volume grow orders --by 999999 --reserve",
    "volume move orders --to nowhere",
    "volume destroy keeper --yes",
    "service scale nothing 2",
    "service restore single-0 --backup 999999 --yes",
    "apply -f smaller.json",
    "agent adopt nobody --yes",
    "server remove 999 --yes",
    "settings set --agent-flag no-such-flag=1",
]


class Unsettled(Exception):
    """A job has not ended, although a step has waited for it. Unlike `Failed`, it skips no step."""


def expect(subject, actual, expected):
    require(actual == expected, f"{subject}: expected {expected}, found {actual}")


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
    wanted = cluster.wanted()
    serving = {name: it for name, it in cluster.data.serving().items() if name[-1].isdigit()}
    expect("serving instances", sorted(serving), sorted(wanted))
    listed = {it["name"]: (it["host"], is_available(it)) for it in instances()}
    expect("listed instances", listed, {name: (it.host, True) for name, it in serving.items()})
    expect("agents", agent_states(), dict.fromkeys(cluster.agents, "active"))
    # On a busy machine, there may always be a scheduled backup running.
    expect("open jobs", open_jobs(except_kind="backup"), [])
    for name, run in serving.items():
        expect(f"settings of {name}", run.settings, (wanted[name]["env"]["RELEASE"], cluster.token))
        for server in cluster.agents:
            address = resolve(server, f"{name}.{service_of(name)}.holdfast")
            expect(f"address of {name} on {server}", address, run.host)
    usable = [it for it in ask("volume list") if not is_trashed(it)]
    # An instance that was scaled away keeps its volumes. A second copy on a host has a suffix.
    volumes = [(it["id"].partition(".")[0], it["size"]) for it in usable]
    volumes = [it for it in volumes if it[0].rpartition("-")[0] in wanted and it[0] != BORROWED]
    defined = [(f"{n}-{it['name']}", it["size"]) for n in wanted for it in wanted[n]["volumes"]]
    expect("volumes", sorted(volumes), sorted(it for it in defined if it[0] != BORROWED))
    protection = [it["protected"] for it in usable if it["id"] == PLAIN]
    expect(f"protection of {PLAIN}", protection, [cluster.is_protected])
    reservations = [it for it in ask("reservation list") if it["role"] == "db"]
    reserved = sum(it["quantities"].get("mem", 0) for it in reservations)
    expect("reserved memory", reserved, sum(it["resources"]["mem"] for it in wanted.values()))


def destroy_borrowed_copies(cluster):
    """A borrowed volume keeps its id, so a copy that a restore of the masters has put in the trash
    prevents a move there. Once the instance has its own volume, it also keeps the file from creating
    the declared one. Both refusals ask the operator to destroy the copy."""
    volumes = ask("volume list")
    is_left = any(it["id"].startswith(f"{BORROWED}.") for it in volumes)
    for it in volumes if is_left or owner_of(BORROWED) in cluster.wanted() else []:
        if it["id"] == BORROWED and is_trashed(it) and it.get("move_id") is None:
            flags = "--lost --yes" if it["unavailable"] else "--yes"
            cluster.attempt(f"volume destroy {it['agent_id']}/{it['role']}/{BORROWED} {flags}")


def file_applies_unchanged(cluster):
    destroy_borrowed_copies(cluster)
    # The first run may still have to grow a volume that was in use.
    must(f"apply -f {FILE} --wait")
    must(f"apply -f {FILE} --check")


def is_spread_and_movable(cluster):
    """Nothing that earlier jobs have left on a host may keep an instance from moving there."""
    serving = {name: it for name, it in cluster.data.serving().items() if name in cluster.wanted()}
    for name in serving:
        used = [run.host for other, run in serving.items() if service_of(other) == service_of(name)]
        require(len(used) == len(set(used)), f"{service_of(name)} runs on {used}")
        for host in cluster.agents:
            if host not in used:
                holdfast(f"service move {name} --dry-run --to {host}")


def takes_writes(cluster, before):
    """A new task on each volume reports what it finds, and the journal judges that."""
    latest = cluster.data.latest
    idle = [it for it in VOLUMES if latest.get(it) is before[it] or not latest[it].count]
    for volume in idle:
        cluster.write_rows(volume, 1)
    errors = [Path(f"{it}.log").read_text()[-200:] for it in idle]
    require(not idle, f"no task starts on {idle}: {errors}")
    require(not VOLUMES.keys() & cluster.data.serving().keys(), "tasks still write")


def status(address, authorities, credential):
    """Returns the status with which a port answers, or None if its certificate is not trusted."""
    context = ssl.create_default_context(cadata=authorities)
    login = base64.b64encode("{principal}:{secret}".format_map(credential).encode()).decode()
    connection = http.client.HTTPSConnection(address, context=context, timeout=TIMEOUT)
    try:
        connection.request("GET", "/flags", headers={"Authorization": f"Basic {login}"})
        return connection.getresponse().status
    except ssl.SSLCertVerificationError:
        return None
    except OSError as error:
        raise Failed(f"{address}: {error}") from error
    finally:
        connection.close()


def nothing_retired_opens_a_port(cluster):
    context = ask("context show")
    authorities = Path(context["tls-ca"]).read_text()
    credential = json.loads(Path(context["credential"]).read_text())
    ports = [f"{it}:5050" for it in cluster.masters] + [f"{it}:5051" for it in cluster.agents]
    for address in ports:
        expect(f"the current secret at {address}", status(address, authorities, credential), 200)
        for old in cluster.retired_secrets[-3:]:
            expect(f"an old secret at {address}", status(address, authorities, old), 401)
        for old in cluster.retired_authorities[-3:]:
            expect(f"an old authority at {address}", status(address, old, credential), None)
    for host in cluster.masters + cluster.agents:
        for file in path(host, "/etc/holdfast").glob("*/ca.pem"):
            trusted = [it for it in cluster.retired_authorities if it in file.read_text()]
            expect(f"retired authorities in {file}", trusted, [])


def listed_backups_exist(cluster):
    if cluster.is_restored:
        for service in cluster.services:
            must(f"backup scan {service} --wait")
        cluster.is_restored = False
    for backup in ask("backup list"):
        stored = Path(backup["repository"], "snapshots").glob(backup["snapshot"] + "*")
        require(any(stored), f"the repository lacks the backup {backup['backup_id']}")


def back_up(instance):
    def require_idle():
        running = [it for it in ask("backup jobs") if not it.get("ended_at")]
        require(instance not in str(running), f"a scheduled backup of {instance} does not end")

    until(require_idle)
    must(f"backup create {instance} --wait", timeout=hosts.DEADLINE)


def refusals_change_nothing(cluster):
    def state():
        # The trash and the scratch role's purges go on by themselves.
        volumes = [it for it in ask("volume list") if it["role"] != "scratch" and not is_trashed(it)]
        sizes = sorted((it["volume"], it["size"], it["protected"]) for it in volumes)
        members = [(it["id"], it["role"]) for it in ask("server list")]
        return sizes, members, ask("settings list"), open_jobs("backup"), agent_states()

    smaller = json.loads(Path(FILE).read_text())
    smaller["volumes"][0]["size"] -= 2
    smaller["volumes"].append({"id": "refused", "role": "shop", "size": 20})
    Path("smaller.json").write_text(json.dumps(smaller))
    before = state()
    for command in BAD_COMMANDS:
        result = execute(command, is_quiet=True)
        if result:
            raise Violation(f"`holdfast {command}` was accepted")
    if (after := state()) != before:
        raise Violation(f"refused commands have changed {before} to {after}")


def survives_the_loss_of_a_master(cluster, number):
    host = cluster.masters[number % len(cluster.masters)]
    cluster.kill(host)
    last = cluster.client.started
    until(lambda: cluster.client.require_write_after(last))
    cluster.systemctl("start", host)
    until(lambda: cluster.await_replication(host))


def remove_everything(cluster):
    def empty_trash():
        for volume in filter(is_trashed, ask("volume list")):
            force = "--force" if volume["unavailable"] else ""
            cluster.attempt(f"volume destroy {volume['volume']} --yes {force}")

    def look():
        cluster.tick()
        for service in ask("service list"):
            cluster.data.exempt.update(members(service["name"]))
            cluster.attempt(f"service delete {service['name']} --delete-volumes --yes")
        for volume in (it for it in ask("volume list") if it["protected"]):
            cluster.attempt(f"volume unprotect {volume['volume']}")
        empty_trash()
        if not open_purges():
            for role in {it["role"] for it in ask("reservation list")} - {"db"}:
                cluster.attempt(f"purge role {role} --yes")
            cluster.attempt("apply -f absent.json --allow-data-loss")
            # As in Mesos, a forced destroy leaves the volume's disk reserved.
            if cluster.has_left_files and not ask("volume list"):
                cluster.attempt("purge role db --yes")
        nothing_is_left(cluster)

    cluster.interrupt("pipeline")
    Path("absent.json").write_text(json.dumps({"volumes": [{"id": BORROWED, "role": "db", "absent": True}]}))
    if cluster.keeper.process.poll() is None:
        # A copy that a restore has trashed leaves its disk reserved, for the framework to release.
        until(empty_trash)
        cluster.keeper.release()
    until(look)
    cluster.data.read()


def nothing_is_left(cluster):
    for kind, key in ("service", "name"), ("volume", "volume"), ("reservation", "role"):
        expect(f"{kind} list", [it[key] for it in ask(f"{kind} list")], [])
    expect("open jobs", open_jobs(), [])
    for host in cluster.agents:
        expect(f"cgroups of {host}", hosts.cgroups(host), [])
        agent = cluster.units[host, AGENT].pid
        expect(f"processes on {host}", hosts.processes(host), [str(agent)])
        mounts = Path(f"/proc/{agent}/mounts").read_text().splitlines()
        expect(f"mounts on {host}", [it for it in mounts if f" {WORK_DIR}/" in it], [])
        for folder in path(host, WORK_DIR), path(host, DATA_DIR):
            for parent in ".staging/*", ".trash/*", "secret-files", "transfers":
                expect("temporary files", list(folder.glob(f"{parent}/*")), [])
            # A forced destroy and a reconciliation leave files, as the manual says.
            if not cluster.has_left_files:
                expect("leftovers", list(folder.glob(".leftovers/*")), [])
                expect("volume directories", list(folder.glob("volumes/roles/*/*")), [])
            for file in filter(Path.is_file, folder.rglob("*")):
                with suppress(FileNotFoundError):
                    require(TOKEN_PREFIX.encode() not in file.read_bytes(), f"{file} has a secret")
