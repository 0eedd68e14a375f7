"""The site's hardware: hosts with power, a network link and ext4 disks, and their units."""

import itertools
import os
import re
import shutil
import signal
import time
from contextlib import suppress
from pathlib import Path

import hosts
import installed
from commands import log
from hosts import Failed, output, require, shell, until
from installed import MASTER_DIR, run
from manual import Manual

WORK_DIR, DATA_DIR = "/var/lib/holdfast/agent", "/mnt/data"
MASTER, AGENT = "holdfast-master", "holdfast-agent"
# As in the units: these exit codes end a process for good, and any other restarts it.
FINAL_CODES, RESTART_SECONDS = (0, 2), 1


def path(host, inside):
    return Path(f"/run/hosts/{host}{inside}")


def image_of(folder):
    """Refuses a file system that the test has not made, so that no other is shut down."""
    device = output("findmnt", "-no", "SOURCE", "--mountpoint", str(folder)).strip()
    image = output("losetup", "-nO", "BACK-FILE", device).strip()
    require(image.startswith("/run/disks/"), f"{folder} is not on a disk of the test")
    return image


def fill(host, folder):
    """Takes all free space of a disk, and returns the function that frees it."""
    file = path(host, folder) / "filler"
    image_of(file.parent)
    log(f"  {folder} on {host} is full")
    shell(f"fallocate -l 1T {file} || cat /dev/zero >> {file} || true")
    # Without the sync, a power cut would bring the file back.
    return lambda: (log(f"  {folder} on {host} has space"), shell(f"rm -f {file}; sync {file.parent}"))


class Machines(Manual):
    def __init__(self):
        super().__init__()
        # As under systemd, a disk that is mounted later appears in the running processes.
        shell("""
            mount --make-rshared /run
            mkdir /mnt/backups; mount --bind /run/shared /mnt/backups""")
        self.addresses = (f"192.0.2.{it}" for it in itertools.cycle(range(10, 250)))
        self.enabled, self.off, self.cut_off = set(), set(), set()
        # The time of each unit's last start, and the size of its log then.
        self.started, self.logged = {}, {}

    def new_address(self):
        return next(it for it in self.addresses if not path(it, "").exists())

    def add_host(self, unit=None):
        host = self.new_address()
        installed.add(host)
        for folder in {MASTER: [MASTER_DIR], AGENT: [WORK_DIR, DATA_DIR], None: []}[unit]:
            installed.mount_disk(host, at=folder)
        if unit == MASTER:
            run(host, "install -d -o holdfast /mnt/master-backups")
        return host

    def remove_host(self, host):
        log(f"  {host} is scrapped")
        self.power_off(host)
        for folder in self.disks(host):
            self.discard_disk(host, folder)
        shell(f"ip link del v{host}; ip netns del {host}")
        shutil.rmtree(path(host, ""))
        self.enabled -= {(host, MASTER), (host, AGENT)}
        for group in self.off, self.cut_off:
            group.discard(host)
        for group in self.masters, self.agents:
            group[:] = [it for it in group if it != host]

    def shut_down(self):
        """A process on a frozen disk or in a frozen cgroup would outlive the test's namespaces."""
        for folder in Path("/run/hosts").glob(f"*{MASTER_DIR}"):
            if folder.is_mount():
                with suppress(Failed):
                    image_of(folder)
                    output("fsfreeze", "--unfreeze", str(folder))
        for process in Path("/proc").glob("[0-9]*"):
            hosts.thaw(process.name)

    def readdress(self, old, new):
        """Moves a host to another address. Its processes stay at the old one until they restart."""
        log(f"  {old} gets the address {new}")
        shell(f"ip link del v{old}; ip netns del {old}")
        hosts.connect(new)
        hosts.POWER_CUTS[new] = hosts.POWER_CUTS[old]
        if old in self.off:
            self.off ^= {old, new}
        path(old, "").rename(path(new, ""))
        for unit in MASTER, AGENT:
            if (old, unit) in self.units:
                self.units[new, unit] = self.units.pop((old, unit))
            if (old, unit) in self.enabled:
                self.enabled ^= {(old, unit), (new, unit)}
        for group in self.masters, self.agents:
            group[:] = [new if it == old else it for it in group]

    def unit_of(self, host):
        return AGENT if host in self.agents else MASTER

    def is_running(self, host, unit):
        return (host, unit) in self.units and self.units[host, unit].poll() is None

    def run_on(self, host, command):
        match command.split():
            case ["systemctl", "enable", "--now", unit] | ["systemctl", "start", unit]:
                self.enabled.add((host, unit))
                if self.is_running(host, unit):
                    return
                file = Path(f"{host}-{unit}.log")
                self.started[host, unit] = time.monotonic()
                self.logged[host, unit] = file.stat().st_size if file.exists() else 0
            case ["systemctl", "stop", unit] | ["systemctl", "disable", "--now", unit]:
                self.enabled.discard((host, unit))
                if not self.is_running(host, unit):
                    return
        super().run_on(host, command)

    def registered_as(self, host):
        """Returns the id that an agent has got since its last start, if any."""
        file = Path(f"{host}-{AGENT}.log")
        text = file.read_bytes()[self.logged.get((host, AGENT), 0) :] if file.exists() else b""
        ids = re.findall(rb'registered agent_id="([\w-]+)"', text)
        return ids[-1].decode() if ids else None

    def systemctl(self, verb, host, unit=None):
        unit = unit or self.unit_of(host)
        log(f"  {host}: systemctl {verb} {unit}")
        self.run_on(host, f"systemctl {verb} {unit}")

    def kill(self, host):
        """Kills only the master or agent, and keeps it down. Tasks keep running."""
        log(f"  {host}: kill -9 {self.unit_of(host)}")
        key = host, self.unit_of(host)
        self.enabled.discard(key)
        self.units[key].kill()
        self.units[key].wait()

    def restart_failed_units(self):
        for key in sorted(self.enabled):
            has_failed = self.units[key].poll() not in (None, *FINAL_CODES)
            is_due = time.monotonic() > self.started.get(key, 0) + RESTART_SECONDS
            if has_failed and is_due and key[0] not in self.off:
                self.run_on(key[0], f"systemctl start {key[1]}")

    def disks(self, host):
        return [it for it in (MASTER_DIR, WORK_DIR, DATA_DIR) if path(host, it).is_mount()]

    def unmount(self, host, folder):
        """Takes a disk out as a power cut would leave it, and returns its image."""
        mounted = path(host, folder)
        image, copy = image_of(mounted), f"/run/disks/{time.monotonic_ns()}"
        # The mount namespaces of other hosts' tasks may keep the file system, so it is copied.
        shell(f"""
            xfs_io -x -c shutdown {mounted}; umount --lazy {mounted}
            cp --sparse=always {image} {copy}; truncate -s 0 {image}; rm {image}""")
        return copy

    def fail_disk(self, host, folder):
        log(f"  {folder} on {host} fails")
        image_of(path(host, folder))
        shell(f"xfs_io -x -c shutdown {path(host, folder)}")

    def discard_disk(self, host, folder):
        os.remove(self.unmount(host, folder))

    def replace_disk(self, host, folder, image=""):
        log(f"  {host} gets {'another' if image else 'an empty'} disk at {folder}")
        self.discard_disk(host, folder)
        installed.mount_disk(host, image, at=folder)

    def power_off(self, host):
        """The host loses what it has not synced, and no peer sees its connections close."""
        if host in self.off:
            return
        log(f"  {host} loses its power")
        self.off.add(host)
        hosts.unplug(host)
        # The processes stop first, so that none sees a disk error.
        stopped = set()
        while running := set(hosts.processes(host)) - stopped:
            hosts.send(signal.SIGSTOP, running)
            stopped |= running
        for folder in self.disks(host):
            installed.mount_disk(host, self.unmount(host, folder), at=folder)
        for key in {(host, MASTER), (host, AGENT)} & self.units.keys():
            self.units[key].kill()
            self.units[key].wait()
        hosts.crash([host])
        # The kernel's state is lost too.
        hosts.POWER_CUTS[host] += 1
        until(lambda: [output("rmdir", str(it)) for it in hosts.cgroups(host)])

    def power_on(self, host):
        if host not in self.off:
            return
        log(f"  {host} boots")
        self.off.remove(host)
        if host not in self.cut_off:
            hosts.plug(host)
        for unit in MASTER, AGENT:
            if (host, unit) in self.enabled:
                self.run_on(host, f"systemctl start {unit}")

    def unplug(self, host):
        log(f"  {host} is cut off")
        self.cut_off.add(host)
        hosts.unplug(host)

    def plug(self, host):
        log(f"  {host} is connected again")
        self.cut_off.discard(host)
        if host not in self.off:
            hosts.plug(host)
