"""Runs the IPMI program against emulated controllers, and the cloud template against a mock."""

import os
import signal
import subprocess
import tempfile
import threading
import unittest
from pathlib import Path

from controllers import PASSWORD, Controller
from hosts import require, until

PACKAGING = Path(__file__).resolve().parents[2] / "packaging"
HOST = "agent1.example.com"
# Each call takes the next line of the file that is named after it. The last line repeats.
CLOUD = """
grep -q secret-key "$AWS_CONFIG_FILE"
read -r status text < "$2"
[ "$(wc -l < "$2")" = 1 ] || sed -i 1d "$2"
echo "$*" >> calls; echo "$text"; exit "$status"
"""


class Program(unittest.TestCase):
    program: str

    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.write("calls", "")

    def write(self, name: str, text: str) -> None:
        (self.folder / name).write_text(text)

    def mock(self, name: str, script: str) -> None:
        self.write(name, f"#!/bin/bash -e\n{script}")
        (self.folder / name).chmod(0o755)

    def calls(self) -> str:
        return (self.folder / "calls").read_text()

    def start(self, host: str = HOST) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [PACKAGING / self.program, host],
            env={"PATH": f"{self.folder}:/usr/bin", "CREDENTIALS_DIRECTORY": self.folder},
            cwd=self.folder,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )

    def expect(self, process: subprocess.Popen[str], status: int, message: str) -> None:
        printed = process.communicate(timeout=300)[0]
        self.assertEqual(process.returncode, status, printed)
        self.assertRegex(printed, message)
        self.assertNotIn("ecret", printed + self.calls())


class Ipmi(Program):
    program = "holdfast-power-ipmi"

    def setUp(self) -> None:
        super().setUp()
        self.controller = Controller("127.0.0.1")
        self.line = self.controller.line(HOST, "power_timeout=5")
        self.write("power.conf", self.line)
        for path in "/usr/bin/ipmitool", "/usr/sbin/fence_ipmilan":
            self.mock(Path(path).name, f'echo "$0 $*" >> calls; exec {path} "$@"')

    def test_only_the_named_machine_is_cycled(self) -> None:
        other = Controller("127.0.0.1")
        self.write("power.conf", f"# Rack 1\n\n{other.line(HOST + '.au')}{self.line.strip()}")
        self.expect(self.start(), 0, "^$")
        self.assertEqual((self.controller.requests, other.requests), (["off", "on"], []))
        self.assertIn("chassis power off", self.calls())

    def test_a_file_from_windows_is_read(self) -> None:
        self.write("power.conf", "\ufeff" + self.line.replace("\n", "\r\n"))
        self.expect(self.start(), 0, "^$")

    def test_a_machine_that_is_off_is_started(self) -> None:
        self.controller.state = "off"
        self.expect(self.start(), 0, "^$")
        self.assertEqual(self.controller.requests, ["on"])

    def test_a_machine_that_stays_on_is_a_failure(self) -> None:
        self.controller.ignored = {"off"}
        self.expect(self.start(), 1, "did not see .* off")
        self.assertEqual(self.controller.requests, ["off"])

    def test_a_machine_that_stays_off_is_a_warning(self) -> None:
        self.controller.ignored = {"on"}
        self.expect(self.start(), 0, "warning: .* did not start")

    def test_a_wrong_password_is_a_failure(self) -> None:
        self.write("power.conf", self.line.replace(PASSWORD, "another secret"))
        self.expect(self.start(), 1, "did not see .* off.* refused the login")
        self.assertEqual(self.controller.requests, [])

    def test_a_slow_controller_gets_most_of_the_cycle_timeout(self) -> None:
        self.mock("fence_ipmilan", "grep -E '^(power_timeout|action)=' | xargs >> calls")
        self.write("power.conf", self.controller.line(HOST, ""))
        self.expect(self.start(), 0, "^$")
        self.assertEqual(self.calls(), "power_timeout=80 action=off\naction=on\n")

    def test_a_silent_controller_is_a_failure(self) -> None:
        self.controller.sessionless_data = lambda *_: None
        self.expect(self.start(), 1, "did not see .* off")

    def test_an_interruption_restores_the_power(self) -> None:
        """The power goes off only after the interrupted program has found it on."""
        release = threading.Event()
        self.addCleanup(release.set)
        self.controller.switch = lambda _: release.wait()
        self.write("power.conf", self.controller.line(HOST, "power_wait=300"))
        process = self.start()
        until(lambda: require(self.controller.requests, "no request"))
        self.controller.get_power_state = lambda: (self.controller.state, release.set())[0]
        os.killpg(process.pid, signal.SIGTERM)
        self.expect(process, 1, "error: interrupted")
        self.assertEqual(self.controller.take_requests(), ["off", "on"])

    def test_bad_input_reaches_no_controller(self) -> None:
        self.mock("fence_ipmilan", "echo fence >> calls")
        for host, text, message in (
            ("*", self.line, "0 lines"),
            ("$(echo ran >> calls)", self.line, "0 lines"),
            (HOST, self.line * 2, "2 lines"),
            (HOST, self.line.replace("ip=127.0.0.1", ""), "no ip="),
            (HOST, self.line.replace("password", "passwd"), "no password="),
            (HOST, self.controller.line(HOST, "action=monitor"), "option action"),
        ):
            self.write("power.conf", text)
            self.expect(self.start(host), 1, message)
        (self.folder / "power.conf").unlink()
        self.expect(self.start(), 1, "cannot read")
        self.expect(self.start("--help"), 2, "Usage")
        self.assertEqual(self.calls(), "")


class Cloud(Program):
    program = "power-cloud"

    def setUp(self) -> None:
        super().setUp()
        self.mock("aws", CLOUD)
        self.write("power.conf", "secret-key")
        self.answer(stop=["0"], describe=["0 stopped"], start=["0"])

    def answer(self, **answers: list[str]) -> None:
        for verb, lines in answers.items():
            self.write(f"{verb}-instances", "".join(f"{it}\n" for it in lines))

    def verbs(self) -> list[str]:
        return [it.split()[1].removesuffix("-instances") for it in self.calls().splitlines()]

    def test_the_start_waits_for_a_stopped_machine(self) -> None:
        self.answer(describe=["0 stopping", "1 stopped", "0", "0 stopped"])
        self.expect(self.start(), 0, "^$")
        self.assertEqual(self.verbs(), ["stop", *["describe"] * 4, "start"])
        self.assertEqual(self.calls().count("i-example1"), 6)
        self.assertIn("stop-instances --force --skip-os-shutdown", self.calls())

    def test_a_failed_stop_is_undone(self) -> None:
        self.answer(stop=["1 timed out"])
        self.expect(self.start(), 1, "cannot stop .* timed out")
        self.assertEqual(self.verbs(), ["stop", "start"])

    def test_a_machine_that_stays_off_is_a_warning(self) -> None:
        self.answer(start=["1 no capacity"])
        self.expect(self.start(), 0, "warning: .* no capacity")

    def test_an_interruption_restores_the_power(self) -> None:
        self.answer(describe=["0 stopping"], start=["1 still stopping", "0"])
        process = self.start()
        until(lambda: require("describe" in self.verbs(), "no request"))
        os.killpg(process.pid, signal.SIGTERM)
        self.expect(process, 1, "error: interrupted$")
        self.assertEqual(self.verbs()[-2:], ["start", "start"])

    def test_an_unknown_host_is_refused(self) -> None:
        self.expect(self.start("*"), 1, "lists no machine")
        self.assertEqual(self.verbs(), [])


if __name__ == "__main__":
    unittest.main(verbosity=2, warnings="ignore")
