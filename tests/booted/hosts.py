#!/usr/bin/env python3
"""Debian hosts with systemd as PID 1 and sshd, on a bridge without a route out.

Host N has the address 10.0.0.N. The control machine is this one, at 10.0.0.100 and with a home
directory of its own. All state is in one directory, so the hosts can also be used by hand:

    hosts.py DIR up PACKAGE N...    boots hosts; the control machine gets the package's program
    hosts.py DIR on N SCRIPT        runs a script as root on a host
    hosts.py DIR control SCRIPT     runs a script on the control machine
    hosts.py DIR reboot|power_off|reinstall|cut|mend N...
    hosts.py DIR down               ends everything, and removes DIR
"""

import contextlib
import fcntl
import hashlib
import os
import shutil
import signal
import subprocess
import sys
import time
import uuid
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The system that all hosts share, below their own changes. It is kept for later runs.
BASE = Path(os.environ.get("BOOTED_BASE", "/var/tmp/holdfast-booted-base"))
PACKAGES = (
    "systemd-sysv,dbus,procps,jq,restic,postgresql,openssh-server,python3,python3-apt,iproute2,"
    "sudo,curl,ca-certificates"
)
# Seconds. They only end a test that hangs.
COMMAND_TIMEOUT, STATE_TIMEOUT = 1800, 300

# Runs in a mount namespace of its own. nspawn needs cgroup v2 at the usual place, and a /run that
# no other nspawn uses. It exits with 133 if the host reboots.
BOOT = """
exec 3<"$1"; own=/sys/fs/cgroup/$2; cd "$3" || exit
mount -t tmpfs none /run && mount -t cgroup2 none /sys/fs/cgroup || exit
mount -t overlay none -o "lowerdir=$4,upperdir=changes,workdir=work" root || exit
echo $$ >"${own%/*}/machine/cgroup.procs" && echo $$ >pid || exit
while
  [ ! -d "$own" ] || find "$own" -depth -type d -exec rmdir {} +
  mkdir "$own"
  (echo $BASHPID >"$own/cgroup.procs" && exec systemd-nspawn -bD root "${@:5}")
  [ $? = 133 ]
do :; done
"""
# ssh finds its settings by the user's id and not by HOME, so they replace the system's.
CONTROL = """
echo $$ >"$1/cgroup.procs" && mount --bind "$HOME/.ssh/config" /etc/ssh/ssh_config || exit
exec bash -o pipefail -ec "$2"
"""


class Failure(Exception):
    """The product did not do what the scenario expects."""


class SetupFailure(Exception):
    """The hosts could not be provided, so nothing is known about the product."""


def prepare(*command):
    done = subprocess.run([*map(str, command)], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise SetupFailure(f"{' '.join(done.args)}: {(done.stdout + done.stderr)[-2000:]}")
    return done.stdout.strip()


def wait_for(what, is_done, seconds=STATE_TIMEOUT, error=Failure):
    """Polls until `is_done` returns a true value, and returns it."""
    deadline = time.monotonic() + seconds
    while not (result := is_done()):
        if time.monotonic() > deadline:
            raise error(f"waited {seconds} s in vain for: {what}")
        time.sleep(0.5)
    return result


def bootstrap():
    with open(f"{BASE}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        # debootstrap removes its own directory last.
        if (BASE / "usr/sbin/sshd").exists() and not (BASE / "debootstrap").exists():
            return
        if (BASE / "debootstrap").exists():
            prepare("rm", "-rf", "--one-file-system", BASE)
        mirrors = prepare("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian")
        mirror = (mirrors.split() or ["http://deb.debian.org/debian"])[0]
        prepare("debootstrap", "--variant=minbase", f"--include={PACKAGES}", "trixie", BASE, mirror)


def write(path, text, mode=0o644):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


class Site:
    """The hosts of one directory. On each of them:

    - `admin` logs in with the control machine's key, and may use sudo;
    - /var/lib/holdfast is a mounted disk, which `reinstall` empties;
    - /mnt/backups and /mnt/master-backups outlast a reinstallation. The former is shared by all
      hosts, and is `directory / "backups"`. The latter is `directory / "master-backups" / N`.
    """

    def __init__(self, directory, package=None, previous=None):
        self.directory, self.package, self.previous = Path(directory).resolve(), package, previous
        self.name = "booted-" + hashlib.sha256(bytes(self.directory)).hexdigest()[:8]
        self.home = self.directory / "home"
        hierarchy = prepare("findmnt", "-nt", "cgroup2", "-o", "TARGET").split()[0]
        self.cgroups = Path(hierarchy, self.name)

    def create(self):
        bootstrap()
        (self.home / ".ssh").mkdir(parents=True)
        (self.directory / "backups").mkdir()
        (self.cgroups / "machine").mkdir(parents=True)
        for name in {"cpu", "memory", "pids"} & set(self.controllers()):
            (self.cgroups / "cgroup.subtree_control").write_text(f"+{name}")
        key = self.home / ".ssh/key"
        prepare("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
        settings = f"IdentityFile {key}\nUserKnownHostsFile {self.home}/.ssh/known_hosts\n"
        settings += "StrictHostKeyChecking accept-new\nUser admin\n"
        write(self.home / ".ssh/config", settings)
        prepare("ip", "netns", "add", f"{self.name}-0")
        self.ip(0, "link set lo up", "link add lan up type bridge")
        self.ip(0, "link set lan address 02:00:00:00:00:64", "address add 10.0.0.100/24 dev lan")
        self.install_command_line(self.package)

    def controllers(self):
        """Lists the cgroup v2 controllers that this machine leaves to the hosts."""
        return (self.cgroups / "cgroup.controllers").read_text().split()

    def install_command_line(self, package):
        """Gives the control machine the `holdfast` of a package."""
        prepare("dpkg-deb", "--extract", package, self.directory / "program")

    def ip(self, n, *commands):
        for command in commands:
            prepare("ip", "-n", f"{self.name}-{n}", *command.split())

    def install_system(self, n):
        host = self.directory / str(n)
        for name in ("root", "work", "disk"):
            (host / name).mkdir(parents=True)
        (self.directory / f"master-backups/{n}").mkdir(parents=True, exist_ok=True)
        accounts = {it: (BASE / "etc" / it).read_text() for it in ("passwd", "group", "shadow")}
        files = {
            "machine-id": uuid.uuid4().hex,
            "hostname": f"host{n}",
            "hosts": f"127.0.0.1 localhost\n10.0.0.{n} host{n}",
            "resolv.conf": "",
            "passwd": accounts["passwd"] + "admin:x:1000:1000::/home/admin:/bin/bash",
            "group": accounts["group"] + "admin:x:1000:",
            "shadow": accounts["shadow"] + "admin:*:::::::",
            "sudoers.d/admin": "admin ALL=(ALL) NOPASSWD: ALL",
        }
        for name, text in files.items():
            write(host / "changes/etc" / name, text + "\n", 0o600 if name == "shadow" else 0o644)
        home = host / "changes/home/admin"
        write(home / ".ssh/authorized_keys", (self.home / ".ssh/key.pub").read_text())
        prepare("chown", "-R", "1000:1000", home)
        # Debian's own PostgreSQL would take the port of the example's, and apt has no mirror.
        units = host / "changes/etc/systemd/system"
        units.mkdir(parents=True)
        for unit in ("postgresql.service", "postgresql@.service", "apt-daily.timer"):
            (units / unit).symlink_to("/dev/null")
        write(host / "changes/etc/apt/sources.list", "")
        if not Path(f"/run/netns/{self.name}-{n}").exists():
            prepare("ip", "netns", "add", f"{self.name}-{n}")
            peer = f"peer name eth0 netns {self.name}-{n}"
            self.ip(0, f"link add port{n} master lan up type veth {peer}")
            self.ip(n, f"address add 10.0.0.{n}/24 dev eth0", "link set lo up", "link set eth0 up")

    def boot(self, *hosts):
        """Switches hosts on, and waits for their sshd. A new host has an empty system."""
        for n in hosts:
            host = self.directory / str(n)
            if not host.exists():
                self.install_system(n)
            mounts = {
                host / "disk": "/var/lib/holdfast",
                self.directory / "backups": "/mnt/backups",
                self.directory / f"master-backups/{n}": "/mnt/master-backups",
            }
            command = ["unshare", "--mount", "bash", "-c", BOOT, "-", f"/run/netns/{self.name}-{n}"]
            command += [f"{self.name}/{n}", host, BASE, "-M", f"host{n}", "--register=no"]
            command += ["--keep-unit", "--resolv-conf=off", "--link-journal=no"]
            command += ["--console=read-only", "--network-namespace-path=/proc/self/fd/3"]
            command += [f"--bind={source}:{target}" for source, target in mounts.items()]
            with (self.directory / f"console-{n}").open("a") as console:
                # The second fork leaves no child for the caller to wait for.
                subprocess.run(
                    ["setsid", "--fork", *command],
                    env={"PATH": os.environ["PATH"], "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1"},
                    stdin=subprocess.DEVNULL,
                    stdout=console,
                    stderr=console,
                    check=True,
                )
        for n in hosts:
            what = f"the boot of host {n}; see {self.directory}/console-{n}"
            wait_for(what, lambda n=n: self.is_up(n), error=SetupFailure)

    def is_up(self, n):
        return self.try_on(n, "[ ! -e /run/nologin ] && systemctl is-active ssh").returncode == 0

    def execute(self, command, environment=None, stdin=""):
        return subprocess.run(
            command,
            env=environment,
            cwd=self.home,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT,
            check=False,
        )

    def try_on(self, n, script, stdin=""):
        """Runs a script on a host, as a transient unit. It needs no network."""
        pid = "0"
        with contextlib.suppress(OSError, IndexError):
            pid = (self.cgroups / f"{n}/payload/init.scope/cgroup.procs").read_text().split()[0]
        unit = "systemd-run -qPG --wait --uid 0 --working-directory /root --expand-environment=no"
        command = ["nsenter", "-at", pid, *unit.split(), "bash", "-o", "pipefail", "-ec", script]
        return self.execute(command, stdin=stdin)

    def control_command(self, script):
        """Returns the command and the environment of a script on the control machine."""
        enter = ["nsenter", f"--net=/run/netns/{self.name}-0", "unshare", "--mount"]
        command = [*enter, "bash", "-c", CONTROL, "-", self.cgroups / "machine", script]
        path = f"{self.directory}/program/usr/bin:{os.environ['PATH']}"
        return command, {"PATH": path, "HOME": str(self.home), "LANG": "C.UTF-8", "USER": "root"}

    def try_control(self, script, stdin=""):
        """Runs a script on the control machine, in `home`."""
        return self.execute(*self.control_command(script), stdin=stdin)

    def on(self, n, script, stdin=""):
        """Like `try_on`, but returns the output of a script that must succeed."""
        return output(f"host {n}", script, self.try_on(n, script, stdin))

    def control(self, script, stdin=""):
        """Like `try_control`, but returns the output of a script that must succeed."""
        return output("the control machine", script, self.try_control(script, stdin))

    def interrupt(self, script, marker):
        """Runs a script on the control machine, and kills it once a line contains `marker`."""
        command, environment = self.control_command(script)
        lines = []
        with subprocess.Popen(
            command,
            env={**environment, "PYTHONUNBUFFERED": "1"},
            cwd=self.home,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        ) as process:
            for line in process.stdout:
                lines.append(line)
                if marker in line:
                    os.killpg(process.pid, signal.SIGKILL)
                    return "".join(lines)
        raise Failure(f"`{script}` ended before it printed {marker!r}:\n{''.join(lines[-40:])}")

    def install(self, package, *hosts):
        """Installs a package as the manual's steps by hand do."""
        for n in hosts:
            shutil.copy(package, self.directory / f"{n}/disk/.deb")
            self.on(n, "mv /var/lib/holdfast/.deb /tmp/holdfast.deb")
            options = "-y --reinstall --allow-downgrades --no-install-recommends"
            self.on(n, f"apt-get install {options} /tmp/holdfast.deb")

    def reboot(self, *hosts):
        for n in hosts:
            self.on(n, "touch /run/before-reboot")
            # The shutdown may end this command before it has reported its success.
            self.try_on(n, "systemctl reboot")
        for n in hosts:
            wait_for(f"the reboot of host {n}", lambda n=n: self.has_rebooted(n))

    def has_rebooted(self, n):
        return self.try_on(n, "[ ! -e /run/before-reboot ]").returncode == 0 and self.is_up(n)

    def power_off(self, *hosts):
        """Kills all processes of hosts. Unlike in a real power cut, unsynced data survives."""
        for n in hosts:
            end(self.cgroups / str(n))
            pid = (self.directory / f"{n}/pid").read_text().strip()
            supervisors = self.cgroups / "machine/cgroup.procs"
            wait_for(
                f"the end of host {n}",
                lambda pid=pid, file=supervisors: pid not in file.read_text().split(),
                error=SetupFailure,
            )

    def reinstall(self, *hosts):
        """Boots hosts again with an empty system and an empty disk. Their SSH keys stay."""
        self.power_off(*hosts)
        for n in hosts:
            shutil.rmtree(self.directory / str(n))
        self.boot(*hosts)

    def cut(self, *hosts):
        """Drops the packets of hosts."""
        self.ip(0, *(f"link set port{n} nomaster" for n in hosts))

    def mend(self, *hosts):
        self.ip(0, *(f"link set port{n} master lan" for n in hosts))

    def journals(self):
        """Yields the number and the journal of each running host."""
        for host in sorted(self.directory.glob("[0-9]*")):
            yield host.name, self.try_on(host.name, "journalctl -o short-precise").stdout

    def down(self):
        if self.cgroups.exists():
            end(self.cgroups)
            for path, _, _ in os.walk(self.cgroups, topdown=False):
                os.rmdir(path)
        for namespace in Path("/run/netns").glob(f"{self.name}-*"):
            prepare("ip", "netns", "delete", namespace.name)
        # Only a directory that `create` has filled is removed.
        if (self.home / ".ssh").exists():
            prepare("rm", "-rf", "--one-file-system", self.directory)


def end(cgroup):
    (cgroup / "cgroup.kill").write_text("1")
    events = cgroup / "cgroup.events"
    wait_for(f"the end of {cgroup}", lambda: "populated 0" in events.read_text(), 60, SetupFailure)


def output(machine, script, done):
    if done.returncode != 0:
        text = (done.stdout[-6000:] + done.stderr[-3000:]).strip()
        raise Failure(f"on {machine}, `{script}` exited with {done.returncode}:\n{text}")
    return done.stdout


def main(directory, action, *arguments):
    site = Site(directory)
    match action, arguments:
        case "up", (package, *hosts):
            site.package = package
            if site.directory.exists():
                site.install_command_line(package)
            else:
                site.create()
            site.boot(*hosts)
        case ("on", (_, _)) | ("control", (_,)):
            done = getattr(site, f"try_{action}")(*arguments)
            print(done.stdout + done.stderr, end="")
            sys.exit(done.returncode)
        case ("reboot" | "power_off" | "reinstall" | "cut" | "mend", (_, *_)) | ("down", ()):
            getattr(site, action)(*arguments)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main(*sys.argv[1:]) if len(sys.argv) > 2 else sys.exit(__doc__)
