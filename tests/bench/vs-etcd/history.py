"""Records calls across a failover, in the format that `tests/porcupine` checks."""

import http.client
import json
import random
import secrets
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

from deployed import Json, call

ACCOUNTS, CLIENTS_PER_ACCOUNT = 2, 3
# A call to the silent leader is given up after this time, and may still execute later.
CALL_TIMEOUT = 1
# A write of unknown outcome doubles the checker's search, so a client does not repeat one at once.
PAUSE_AFTER_FAILURE = 0.1
# The calls begin this long before the failover, and end this long after it.
MARGIN = 1


def exchange(port: int, path: str, body: Json | None = None) -> tuple[int | None, bytes]:
    """Returns no status if the call may have arrived, but has no response."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=CALL_TIMEOUT)) as connection:
        connection.connect()
        try:
            headers = {"Content-Type": "application/json"}
            connection.request("POST" if body else "GET", path, body and json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException):
            return None, b""


def read(port: int, account: str) -> Json | None:
    status, text = exchange(port, f"/api/v1/reservations?label=account%3D{account}")
    if status != http.HTTPStatus.OK:
        return None
    balance = sum(round(it["quantities"]["disk"] * 1000) for it in json.loads(text))
    return {"result": "read", "balance": balance}


def write(port: int, account: str, agent: str) -> Json | None:
    verb, amount = random.choice(["reserve", "unreserve"]), random.randint(1, 9)
    labels = {"labels": [{"key": "account", "value": account}]}
    disk: Json = {"type": "SCALAR", "name": "disk", "scalar": {"value": amount / 1000}}
    disk["reservations"] = [{"type": "DYNAMIC", "role": "accounts", "labels": labels}]
    status, _ = exchange(port, "/api/v1", call(f"{verb}_resources", agent, [disk]))
    if status == http.HTTPStatus.TEMPORARY_REDIRECT:
        return None
    result = {202: "accepted", 409: "refused"}.get(status or 0, "unknown")
    return {"result": result, "operations": [{"type": verb, "amount": amount}]}


@contextmanager
def recording(file: Path, ports: list[int], agent: str) -> Iterator[None]:
    """Appends the calls of a few clients, which go to random masters and share new accounts."""
    stop = threading.Event()

    def client(account: str) -> list[Json]:
        lines = []
        while not stop.is_set():
            port, is_read = random.choice(ports), random.randrange(3) == 0
            begun = {"account": account, "start_ns": time.monotonic_ns()}
            try:
                line = read(port, account) if is_read else write(port, account, agent)
            except OSError:
                # There was no connection, so nothing was sent.
                continue
            if line and line["result"] == "unknown":
                lines.append({**begun, **line, "end_ns": None})
                time.sleep(PAUSE_AFTER_FAILURE)
            elif line:
                lines.append({**begun, **line, "end_ns": time.monotonic_ns()})
        return lines

    accounts = [secrets.token_hex(4) for _ in range(ACCOUNTS)] * CLIENTS_PER_ACCOUNT
    with ThreadPoolExecutor(len(accounts)) as pool:
        clients = pool.map(client, accounts)
        try:
            time.sleep(MARGIN)
            yield
            time.sleep(MARGIN)
        finally:
            stop.set()
    with file.open("a") as history:
        history.writelines(json.dumps(line) + "\n" for lines in clients for line in lines)
