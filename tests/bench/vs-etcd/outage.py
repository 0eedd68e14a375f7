"""Times a failover of Holdfast while other clients write.

`holdfast bench failover` probes in the same way, but it first waits until all masters have applied
the same entry, which does not happen under load.
"""

import http.client
import secrets
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from load import TIMEOUT, BenchError

PAUSE = 0.005


def holdfast_outage_ms(ports: list[int], body: str, remove_leader: Callable[[], None]) -> float:
    """Removes the leader, and returns the time until one of these masters accepts the call."""
    accepted_at: list[float] = []

    def probe(port: int) -> None:
        # With a key, the call executes only once, however often it is repeated.
        headers = {"Content-Type": "application/json", "Idempotency-Key": secrets.token_hex(8)}
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
            while not accepted_at and time.monotonic() < begin + TIMEOUT:
                connection.request("POST", "/api/v1", body, headers)
                response = connection.getresponse()
                response.read()
                if response.status == http.HTTPStatus.ACCEPTED:
                    accepted_at.append(time.monotonic())
                time.sleep(PAUSE)

    begin = time.monotonic()
    remove_leader()
    with ThreadPoolExecutor() as pool:
        list(pool.map(probe, ports))
    if not accepted_at:
        raise BenchError(f"Holdfast accepted no call within {TIMEOUT} s")
    return (min(accepted_at) - begin) * 1000
