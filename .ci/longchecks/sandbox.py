"""Runs a command in a sandbox, and removes everything that it leaves.

    python3 -m longchecks.sandbox MARKERS COMMAND...

The sandbox has namespaces for processes, mounts and cgroups, and a temporary directory. Processes
and mounts end with the namespaces. Cgroups and loop devices do not, but they are known to be the
command's own: the former are below the sandbox's cgroups, and the latter on files in its directory.

This is a process of its own, so that it outlives a runner that is killed. It stops the command when
its standard input ends. If it is killed too, the kernel ends the command, and the next run removes
the rest by the file in MARKERS.
"""

import ctypes
import json
import os
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

STOP_SIGNALS = signal.SIGINT, signal.SIGTERM, signal.SIGHUP
# How long a stopped command may clean up, for example to remove a package that it has installed.
GRACE_SECONDS = 20
# How long the kernel may take to end killed processes and to release their devices.
RELEASE_SECONDS = 60


def wait_until(is_done: Callable[[], bool], seconds: int) -> bool:
    deadline = time.monotonic() + seconds
    while not is_done():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.02)
    return True


def pidfd_open(pid: int) -> int:
    """Replaces `os.pidfd_open`, which conda-forge's Python lacks."""
    descriptor: int = ctypes.CDLL(None, use_errno=True).pidfd_open(pid, 0)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), f"cannot open process {pid}")
    return descriptor


def parent_cgroups() -> list[Path]:
    """Returns the cgroup of each hierarchy below which the sandbox gets its own."""
    own = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    parents = []
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        root, point, *_, kind, _, options = line.split()[3:]
        if kind == "cgroup2":
            # In v2, a cgroup that has processes cannot pass controllers on.
            parents.append(Path(point))
        elif kind == "cgroup":
            path = next(it[2] for it in own if it[1].split(",")[0] in options.split(","))
            parents.append(Path(point, os.path.relpath(path, root)))
    return parents


def subtrees(cgroups: list[Path]) -> list[Path]:
    """Lists the cgroups with all that are below them, children first."""
    return [Path(path) for top in cgroups for path, _, _ in os.walk(top, topdown=False)]


def send(number: int, cgroups: list[Path]) -> bool:
    """Signals the processes of a sandbox, and returns whether it has any."""
    pids: set[int] = set()
    for cgroup in subtrees(cgroups):
        # The command may be removing cgroups meanwhile.
        with suppress(OSError):
            pids.update(map(int, (cgroup / "cgroup.procs").read_text().split()))
            # With v1, a process that a backup has frozen does not even die.
            if (cgroup / "freezer.state").exists():
                (cgroup / "freezer.state").write_text("THAWED")
    # A process of an outer namespace is listed as 0, which `kill` would take for our own group.
    for pid in sorted(pids - {0}):
        with suppress(ProcessLookupError):
            os.kill(pid, number)
    return bool(pids)


def remove(marker: Path) -> None:
    """Removes what the sandbox of this marker has left, and then the marker."""
    folder, *cgroups = map(Path, json.loads(marker.read_text()))

    def remove_cgroups() -> bool:
        send(signal.SIGKILL, cgroups)
        for cgroup in subtrees(cgroups):
            # It is busy until its last process has exited.
            with suppress(OSError):
                cgroup.rmdir()
        return not any(it.exists() for it in cgroups)

    def detach_loop_devices() -> bool:
        devices = []
        for file in Path("/sys/block").glob("loop*/loop/backing_file"):
            # The kernel shortens the path of a file whose mount has ended with its namespace.
            with suppress(OSError):
                if f"/{folder.name}/" in file.read_text():
                    devices.append(f"/dev/{file.parts[3]}")
        for device in devices:
            # Most devices detach by themselves, and then this fails.
            subprocess.run(["losetup", "--detach", device], check=False, capture_output=True)
        return not devices

    for step, what in (remove_cgroups, "cgroups"), (detach_loop_devices, "loop devices"):
        if not wait_until(step, RELEASE_SECONDS):
            raise TimeoutError(f"the {what} of {folder.name} are still in use; see {marker}")
    if folder.exists():
        shutil.rmtree(folder)
    marker.unlink()


def run(markers: Path, command: list[str]) -> int:
    signals, wakeup = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.set_wakeup_fd(wakeup)
    for number in STOP_SIGNALS:
        signal.signal(number, lambda *_: None)
    # The name is short, because the path of a Unix socket has at most 107 bytes.
    name = f"full-{os.urandom(4).hex()}"
    folder, marker = Path(tempfile.gettempdir(), name), markers / f"{name}.json"
    cgroups = [it / name for it in parent_cgroups()]
    # The marker is complete before anything that it names exists.
    marker.with_suffix(".new").write_text(json.dumps(list(map(str, [folder, *cgroups]))))
    marker.with_suffix(".new").rename(marker)
    try:
        folder.mkdir()
        # Tasks run as other users.
        folder.chmod(0o1777)
        enter = Path(__file__).with_name("enter.sh")
        process = subprocess.Popen(
            ["setpriv", "--pdeathsig=KILL", enter, "join", *cgroups, "--", *command],
            stdin=subprocess.DEVNULL,
            env=os.environ | {"TMPDIR": str(folder)},
        )
        ended = pidfd_open(process.pid)
        if select.select([ended, sys.stdin.fileno(), signals], [], [])[0] != [ended]:
            send(signal.SIGTERM, cgroups)
            select.select([ended], [], [], GRACE_SECONDS)
            process.kill()
            process.wait()
            # Whatever the command returns now, it has not finished its work.
            return 1
        if process.wait() != 0 and any(folder.iterdir()):
            # Some checks leave a history or the logs of their servers.
            kept = markers.parent / "logs" / name
            subprocess.run(["cp", "-a", "--one-file-system", folder, kept], check=False)
            print(f"The files of {folder} are kept in {kept}")
        return int(process.returncode != 0)
    finally:
        remove(marker)


if __name__ == "__main__":
    sys.exit(run(Path(sys.argv[1]), sys.argv[2:]))
