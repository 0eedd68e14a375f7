"""Hosts on which the package seems installed, so that the manual's commands run as written.

Each host has a network namespace, and its own /etc/holdfast, /etc/prometheus, /var/lib and /mnt.
All share /mnt/backups, which is also /mnt/volume-backups. `ssh` enters a host, and `start` runs the
commands of a systemd unit there.
A master's work directory is a disk of its own, with ext4 on a loop device.
Of a unit's sandbox, only the user and a read-only /etc/holdfast and /mnt apply.
"""

import os
import shlex
import shutil
import subprocess
import uuid
from collections import defaultdict
from pathlib import Path

import hosts

ROOT = Path(__file__).resolve().parents[2]
# The units and scripts of the release under test.
PACKAGING = Path(os.environ.get("PACKAGING", ROOT / "packaging"))
MASTER_DIR = "/var/lib/holdfast/master"
SSH = """#!/bin/sh -e
until [ -e "/run/netns/$1" ]; do shift; done
host=$1; shift
exec env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin \\
  nsenter --net="/run/netns/$host" unshare --mount --propagation slave sh -ec "
    for it in etc/holdfast etc/prometheus var/lib mnt; do
      mount --rbind /run/hosts/$host/\\$it /\\$it
    done
    for it in backups volume-backups; do mount --bind /run/shared /mnt/\\$it; done
    cd /; $*"
"""


def prepare() -> None:
    """Installs the programs and the user. The mounts hide all changes from the real system."""
    Path("bin").mkdir()
    Path("bin/ssh").write_text(SSH)
    Path("bin/scp").write_text('#!/bin/sh\nexec /usr/bin/scp -O -S /usr/local/bin/ssh "$@"\n')
    for script in "holdfast-power-ipmi", "holdfast-volume-backup":
        shutil.copy(PACKAGING / script, "bin")
    hosts.shell("""
        ln holdfast bin; cp "$(command -v restic)" bin; chmod 755 bin/*
        mount --bind bin /usr/local/bin
        for it in /run /mnt; do mount -t tmpfs -o mode=755 none $it; done
        mkdir /run/netns /run/shared /run/disks
        cp -a /etc /run/etc; mount --bind /run/etc /etc
        mkdir -p /etc/holdfast
        if ! id holdfast; then
          echo holdfast:x:5050:5050::/var/lib/holdfast:/bin/sh >> /etc/passwd
          echo holdfast:x:5050: >> /etc/group
        fi
        ip link set lo up; ip link add br0 up address 02:00:00:00:00:01 type bridge
        ip addr add 192.0.2.254/24 dev br0""")


def add(host: str) -> None:
    """Creates a host. Its files are in memory, because a slow or full disk would raise alerts."""
    hosts.connect(host)
    for folder in "etc/holdfast", "etc/prometheus", "var/lib", "mnt/backups", "mnt/volume-backups":
        Path("/run/hosts", host, folder).mkdir(parents=True)


def mount_disk(host: str, image: str = "", at: str = MASTER_DIR) -> None:
    """Replaces a disk of a stopped host, by default with an empty one that root owns."""
    folder = Path(f"/run/hosts/{host}{at}")
    if folder.is_mount():
        hosts.shell(f"umount {folder}")
    if not image:
        image = f"/run/disks/{uuid.uuid4()}"
        hosts.shell(f"truncate -s 16G {image}; mkfs.ext4 -q -J size=8 {image}")
    hosts.shell(f"mkdir -p {folder}; mount -o loop,noinit_itable {image} {folder}")


def copy_disk(host: str, at: str = MASTER_DIR) -> str:
    """Returns an image of a mounted disk, like the snapshot of a virtual machine."""
    folder, copy = f"/run/hosts/{host}{at}", f"/run/disks/{uuid.uuid4()}"
    hosts.shell(f"""
        device=$(findmnt -no SOURCE --mountpoint {folder}); image=$(losetup -nO BACK-FILE $device)
        fsfreeze -f {folder}; trap 'fsfreeze -u {folder}' EXIT
        cp --sparse=always $image {copy}""")
    return copy


def run(host: str | None, script: str) -> str:
    """Runs a script on a host, or on the operator's machine."""
    return str(hosts.output(*(["/usr/local/bin/ssh", host] if host else ["sh", "-ec"]), script))


def unit(name: str) -> Path:
    return PACKAGING / "systemd" / name


def start(host: str, unit: Path, flags: str = "", wrapper: str = "") -> subprocess.Popen[bytes]:
    keys: dict[str, list[str]] = defaultdict(list)
    instance = unit.stem.partition("@")[2]
    text = unit.with_stem(unit.stem.removesuffix(instance)).read_text()
    for line in text.replace("%i", instance).replace("%S", "/var/lib").splitlines():
        key, _, value = line.partition("=")
        keys[key].append(value)
    (user,) = keys["User"] or ["nobody" if keys["DynamicUser"] else "root"]
    # The hosts share a kernel, on which that cgroup would outlast the test.
    lines = [f"export {it}" for it in keys["Environment"] if "SUPERVISOR_CGROUP" not in it]
    lines += [f"set -a; . {it}; set +a" for it in keys["EnvironmentFile"]]
    lines += [
        f"install -d -o {user} /var/lib/{it}" for it in " ".join(keys["StateDirectory"]).split()
    ]
    for name, source in (it.split(":") for it in keys["LoadCredential"]):
        lines.append(f"export CREDENTIALS_DIRECTORY=/var/lib/credentials/{unit.name}")
        lines.append(f"install -D -m 400 -o {user} {source} $CREDENTIALS_DIRECTORY/{name}")
    if keys["ProtectSystem"] in (["full"], ["strict"]):
        paths = [it.lstrip("-") for it in " ".join(keys["ReadWritePaths"]).split()]
        lines += [f"[ ! -e {it} ] || mount --bind {it} {it}" for it in paths]
        lines.append("mount -o remount,bind,ro /etc/holdfast")
    if keys["ProtectSystem"] == ["strict"]:
        lines.append("mount -o remount,bind,ro /mnt")
    *earlier, last = (it.removeprefix("-") for it in keys["ExecStart"])
    script = shlex.quote("\n".join([*earlier, f"exec {wrapper} {last} {flags}"]))
    lines.append(
        f"exec setpriv --reuid {user} --regid $(id -g {user}) --clear-groups sh -ec {script}"
    )
    with Path(f"{host}-{unit.stem}.log").open("a") as log:
        return subprocess.Popen(
            ["/usr/local/bin/ssh", host, "\n".join(lines)], stdout=log, stderr=log
        )
