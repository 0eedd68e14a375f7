"""Emulated IPMI controllers, from Debian's `python3-pyghmi`."""

import itertools
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from pyghmi.ipmi.bmc import Bmc

PASSWORD = "it's a $ecret\\ #1"
PORTS = itertools.count(6230)
# One thread serves all controllers.
LISTENER = threading.Thread(target=Bmc.listen, args=(0.2,), daemon=True)


class Controller(Bmc):
    """Like a real one, it accepts a request at once, and reports the new state later."""

    def __init__(self, address: str, switch: Callable[[str], object] = lambda _: None) -> None:
        port = next(PORTS)
        super().__init__({"admin": PASSWORD}, port=port, address=f"::ffff:{address}")
        self.options = f"ip={address} ipport={port} username=admin cipher=3 power_wait=0"
        self.switch, self.state = switch, "on"
        self.requests: list[str] = []
        # The requests that are accepted, but have no effect.
        self.ignored: set[str] = set()
        self.worker = ThreadPoolExecutor(1)
        self.changes: list[Future[None]] = []
        if not LISTENER.is_alive():
            LISTENER.start()

    def line(self, host: str, options: str = "") -> str:
        """Returns an entry of `power.conf`."""
        return f"{host} {self.options} {options} password={PASSWORD}\n"

    def get_power_state(self) -> str:
        return self.state

    def power_off(self) -> None:
        self.request("off")

    def power_on(self) -> None:
        self.request("on")

    def request(self, state: str) -> None:
        if state not in self.ignored:
            self.changes.append(self.worker.submit(self.change, state))
        # A client repeats a request whose answer is late.
        if self.requests[-1:] != [state]:
            self.requests.append(state)

    def change(self, state: str) -> None:
        if state != self.state:
            self.switch(state)
            self.state = state

    def take_requests(self) -> list[str]:
        """Waits for the requests since the last call to take effect, and returns them."""
        for change in self.changes:
            change.result()
        taken, self.requests = self.requests, []
        return taken
