"""Runs `.ci/full` on fake checks, in a repository of its own. Needs root.

PYTHONPATH=.ci python3 -B -m unittest longchecks.tests
"""

import json
import os
import re
import select
import shutil
import signal
import subprocess
import tempfile
import unittest
from collections.abc import Callable
from pathlib import Path

from . import catalog
from .sandbox import pidfd_open, wait_until

# Only ends a test that hangs.
DEADLINE_SECONDS = 120
CATALOG = """
from .check import *
ALONE, OFFLINE = Mode.ALONE, Mode.OFFLINE
SETUP = 'echo "$0" >>"$OUT/started"'
TOOLS = Build("tools", "true")
DIST = Build("dist", "[ ! -e broken ]; install -D /bin/true target/dist/holdfast")
CHECKS = [{}]
"""
# Leaves one of everything, with a frozen process where the cgroups are of v1. Then it waits, and
# answers SIGTERM as if it had passed.
LITTER = """
[ ! -e "$OUT/ready" ] || exit 0
truncate -s 1M "$TMPDIR/image"
losetup --find "$TMPDIR/image"
mkdir "$TMPDIR/mount"
mount -t tmpfs none "$TMPDIR/mount"
setsid sleep infinity &
for top in /sys/fs/cgroup/freezer /sys/fs/cgroup; do [ ! -e $top/cgroup.procs ] || break; done
mkdir $top/litter
echo $! >$top/litter/cgroup.procs
[ ! -e $top/litter/freezer.state ] || echo FROZEN >$top/litter/freezer.state
trap 'touch "$OUT/cleaned"; exit 0' TERM
sleep infinity &
touch "$OUT/ready"
wait
"""


class Full(unittest.TestCase):
    def setUp(self) -> None:
        self.out = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.root, self.binary = self.out / "repository", self.out / "binary"
        ignored = shutil.ignore_patterns("__pycache__")
        shutil.copytree(Path(__file__).parents[1], self.root / ".ci", ignore=ignored)
        (self.root / "docs").mkdir()
        (self.root / "docs/page.md").write_text("page")
        (self.root / ".gitignore").write_text("/target")
        shutil.copy("/bin/true", self.binary)
        (self.out / "tmp").mkdir()
        self.env = os.environ | {
            "CARGO_TARGET_DIR": "target",
            "OUT": str(self.out),
            "TMPDIR": str(self.out / "tmp"),
            "XDG_STATE_HOME": str(self.out),
        }
        self.git("init")

    def git(self, *arguments: str) -> str:
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@localhost", *arguments]
        return subprocess.check_output(command, cwd=self.root, text=True, stderr=subprocess.PIPE)

    def commit(self) -> str:
        self.git("add", ".")
        self.git("commit", "--message=test")
        return self.git("rev-parse", "--short=8", "HEAD").strip()

    def define(self, *checks: str) -> str:
        """Takes the arguments of each `Check`, and returns the commit."""
        text = CATALOG.format(", ".join(f"Check({it})" for it in checks))
        (self.root / ".ci/longchecks/catalog.py").write_text(text)
        return self.commit()

    def start(self, *arguments: str, has_binary: bool = True) -> subprocess.Popen[str]:
        (self.out / "started").write_text("")
        # A caller that ignores SIGHUP would pass that on.
        command = ["env", "--default-signal", str(self.root / ".ci/full"), *arguments]
        process = subprocess.Popen(
            command + [f"--binary={self.binary}"] * has_binary,
            env=self.env,
            text=True,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        self.addCleanup(self.enterContext(process).terminate)
        return process

    def finish(self, process: subprocess.Popen[str], status: int) -> str:
        output = process.communicate(timeout=DEADLINE_SECONDS)[0]
        self.assertEqual(process.returncode, status, output)
        return output

    def full(self, status: int, *arguments: str, has_binary: bool = True) -> str:
        return self.finish(self.start(*arguments, has_binary=has_binary), status)

    def started(self) -> list[str]:
        return [it for it in (self.out / "started").read_text().split() if it != "tools"]

    def wait(self, is_done: Callable[[], bool]) -> None:
        self.assertTrue(wait_until(is_done, DEADLINE_SECONDS))

    def assert_rows(self, output: str, *rows: str) -> None:
        for row in rows:
            self.assertRegex(output, "(?m)^" + row.replace(" ", " +"))

    def test_goes_on_after_a_failure_and_repeats_only_what_has_not_passed(self) -> None:
        commit = self.define(
            """'a/flaky', 'echo why; touch $TMPDIR/history; ls $OUT/fixed; true', ALONE""",
            """'a/good', '[ "$holdfast" = "$OUT/binary" ]', ALONE""",
            "'unable', 'true', ALONE, needs=(Need('false', 'no such device'),)",
            "'unbuilt', 'true', ALONE, builds=(Build('broken', 'false'),)",
        )
        self.assert_rows(self.full(1, "--table"), "a/good - not run", "4 not run")
        output = self.full(1)
        self.assertEqual(self.started(), ["broken", "a/flaky", "a/good"])
        rows = [
            rf"a/flaky {commit} FAILED \d+\.\d /",
            rf"a/good {commit} passed \d+\.\d$",
            f"unable {commit} skipped - no such device$",
            f"unbuilt {commit} FAILED - its build failed",
        ]
        self.assert_rows(output, *rows)
        log = Path(re.findall(r"(?m)^a/flaky .* (\S+)$", output)[0]).read_text()
        self.assertTrue(log.startswith("why\n") and Path(log.split()[-1], "history").exists(), log)
        with (self.out / "holdfast/full/results.jsonl").open("a") as file:
            file.write('\n{"check": "cut short')
        self.assert_rows(self.full(1, "--table", has_binary=False), *rows)
        self.assertEqual(self.started(), [])
        (self.out / "fixed").touch()
        self.assert_rows(self.full(0, "a", "unable"), "a/flaky .* passed .* failed earlier")
        self.assertEqual(self.started(), ["a/flaky"])
        self.assertEqual(self.git("status", "--porcelain", "--ignored"), "")

    def test_a_pass_holds_until_an_input_of_its_check_changes(self) -> None:
        self.define(
            "'binary', '[ ! -e docs/page.md ]', OFFLINE",
            "'docs', '[ -e docs/page.md ]', OFFLINE, Reads.DOCS",
            "'head', 'true', OFFLINE, Reads.HEAD",
        )
        self.full(0)
        changes: list[tuple[Callable[[], object], list[str]]] = [
            (lambda: (self.root / "docs/page.md").write_text("new"), ["docs"]),
            (self.commit, ["head"]),
            (lambda: shutil.copy("/bin/false", self.binary), ["binary"]),
            ((self.root / "untracked").touch, ["binary", "docs", "head"]),
        ]
        for change, repeated in changes:
            change()
            output = self.full(0)
            self.assertEqual(sorted(self.started()), repeated)
        self.assert_rows(output, r"docs \w+\+ passed")
        (self.root / ".gitignore").write_text("/target\n")
        self.assert_rows(self.full(1, "--table"), "3 outdated")

    def test_a_change_during_a_check_is_no_pass(self) -> None:
        self.define("'edit', 'touch new', ALONE")
        self.full(1)
        (self.root / "new").unlink()
        self.assert_rows(self.full(1, "--table"), "edit .* interrupted .* changed while it ran")

    def test_the_default_binary_is_built_and_never_an_older_one(self) -> None:
        self.define("""'a', '[ "$holdfast" -ef target/dist/holdfast ]', ALONE""")
        self.full(0, has_binary=False)
        (self.root / "broken").touch()
        self.assert_rows(self.full(1, has_binary=False), "a .* FAILED - its build failed")

    def test_checks_run_side_by_side_in_their_own_networks_or_alone(self) -> None:
        meet = "readlink /proc/self/ns/net >$OUT/$0; until [ -s $OUT/{} ]; do sleep 0.02; done"
        self.define(
            "'alone', 'set -- $OUT/tmp/*; [ $# = 1 ] && [ -s $OUT/a ] && [ -s $OUT/b ]', ALONE",
            f"'a', {meet.format('b')!r}, OFFLINE",
            f"'b', {meet.format('a')!r}, OFFLINE",
        )
        self.full(0, "--jobs=3")
        networks = {(self.out / it).read_text().strip() for it in "ab"}
        self.assertEqual(len(networks - {os.readlink("/proc/self/ns/net")}), 2)

    def test_bad_arguments_are_refused_by_name(self) -> None:
        self.define("'a/b', 'true', ALONE")
        for argument in "a/c", "--tab", "--jobs=-7", "--binary=/absent", f"--record={self.root}":
            error = self.full(2, "a", argument, has_binary=False).partition("error: ")[2]
            self.assertIn(argument.split("=")[-1], error)
            self.assertEqual(self.started(), [])

    def litter(self) -> tuple[subprocess.Popen[str], list[Path]]:
        """Starts a run, and returns it with the directory and the cgroups of its first check."""
        for name in "ready", "cleaned":
            (self.out / name).unlink(missing_ok=True)
        process = self.start()
        self.wait(lambda: (self.out / "ready").exists() or process.poll() is not None)
        (marker,) = self.out.glob("holdfast/full/sandboxes/*")
        paths = [marker, *map(Path, json.loads(marker.read_text()))]
        self.assertTrue(all(it.exists() for it in paths) and self.processes())
        self.assertIn(paths[1].name, subprocess.check_output("losetup", text=True))
        return process, paths

    def processes(self) -> list[int]:
        """Lists the processes that have this test's environment."""
        command = ["grep", "-lsFxz", f"OUT={self.out}", *map(str, Path("/proc").glob("*/environ"))]
        found = subprocess.run(command, check=False, capture_output=True, text=True).stdout
        return [int(it) for it in re.findall(r"/proc/(\d+)/", found)]

    def assert_nothing_is_left(self, paths: list[Path]) -> None:
        self.assertEqual([it for it in paths if it.exists()], [])
        self.assertEqual(self.processes(), [])
        for listing in "losetup", "mount":
            self.assertNotIn(paths[1].name, subprocess.check_output(listing, text=True))

    def test_an_interrupted_run_leaves_nothing_and_is_continued(self) -> None:
        self.define(f"'litter', {LITTER!r}, OFFLINE", "'next', 'true', ALONE")
        for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
            process, paths = self.litter()
            process.send_signal(number)
            output = self.finish(process, 128 + number)
            self.assert_rows(output, "litter .* interrupted", "next - not run")
            self.assert_nothing_is_left(paths)
            self.assertTrue((self.out / "cleaned").exists())
        self.assert_rows(self.full(0), "2 passed")

    def test_a_second_run_is_refused_and_a_killed_one_leaves_nothing(self) -> None:
        self.define(f"'litter', {LITTER!r}, OFFLINE")
        process, paths = self.litter()
        self.assertIn("another run is using", self.full(2))
        process.kill()
        self.wait(lambda: not self.processes())
        self.assert_nothing_is_left(paths)
        self.assert_rows(self.full(1, "--table"), "litter .* unfinished")

    def test_the_next_run_cleans_up_after_a_killed_sandbox(self) -> None:
        self.define(f"'litter', {LITTER!r}, OFFLINE")
        process, paths = self.litter()
        children = Path(f"/proc/{process.pid}/task").glob("*/children")
        (sandbox,) = [int(pid) for it in children for pid in it.read_text().split()]
        # Stopped first, so that it cannot react to the runner's end.
        os.kill(sandbox, signal.SIGSTOP)
        ended = pidfd_open(sandbox)
        self.addCleanup(os.close, ended)
        process.kill()
        os.kill(sandbox, signal.SIGKILL)
        select.select([ended], [], [], DEADLINE_SECONDS)
        process.wait()
        self.assertTrue(paths[1].exists())
        self.full(0)
        self.assert_nothing_is_left(paths)


class Catalog(unittest.TestCase):
    def test_names_are_unique_and_the_released_groups_remain(self) -> None:
        released = """tests browser simulation drills machine-loss power-loss degraded storm clients
            zk-clients libmesos openapi bench full-cluster upgrade workloads self-managed healing
            soak install guest"""
        self.assertLessEqual(set(released.split()), {it.group for it in catalog.CHECKS})
        self.assertEqual(len({it.name for it in catalog.CHECKS}), len(catalog.CHECKS))

    def test_commands_are_valid_bash(self) -> None:
        lines = [it.command for it in catalog.CHECKS]
        lines += [it.command for check in catalog.CHECKS for it in check.builds]
        lines += [it.test for check in catalog.CHECKS for it in check.needs]
        subprocess.run(["bash", "-n"], input="\n".join(lines), text=True, check=True)
