"""A load over connections that are already open.

wrk starts all its TLS handshakes at once on one thread. Hundreds of them take most of a short load,
and some exceed the masters' timeout.
"""

import http.client
import re
import selectors
import socket
import ssl
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle

from load import Load


def status_if_complete(response: bytes) -> int | None:
    head, separator, body = response.partition(b"\r\n\r\n")
    if not separator:
        return None
    length = re.search(rb"content-length: (\d+)", head)
    is_complete = len(body) >= int(length[1]) if length else body.endswith(b"0\r\n\r\n")
    return int(head[9:12]) if is_complete else None


class Clients:
    """Each client keeps one of the requests in flight."""

    def __init__(
        self,
        connection: Callable[[], http.client.HTTPConnection],
        count: int,
        requests: list[bytes],
    ) -> None:
        def connect(_: int) -> socket.socket:
            opened = connection()
            opened.connect()
            return opened.sock

        with ThreadPoolExecutor(4) as pool:
            self.sockets = {link.fileno(): link for link in pool.map(connect, range(count))}
        self.requests = cycle(requests)

    def run(self, seconds: int) -> Load:
        """Runs once, because the last responses stay unread."""
        begin, failed = time.monotonic(), 0
        sent_at, received = dict.fromkeys(self.sockets, begin), dict.fromkeys(self.sockets, b"")
        delays: list[float] = []
        with selectors.DefaultSelector() as selector:
            for link in self.sockets.values():
                link.sendall(next(self.requests))
                link.setblocking(False)
                selector.register(link, selectors.EVENT_READ)
            while time.monotonic() < begin + seconds:
                for key, _ in selector.select(0.1):
                    link = self.sockets[key.fd]
                    try:
                        data = link.recv(1 << 16)
                    except ssl.SSLWantReadError:
                        continue
                    received[key.fd] += data
                    if not data:
                        failed += 1
                        selector.unregister(link)
                    elif status := status_if_complete(received[key.fd]):
                        if status < 300:
                            delays.append(time.monotonic() - sent_at[key.fd])
                        else:
                            failed += 1
                        sent_at[key.fd], received[key.fd] = time.monotonic(), b""
                        link.sendall(next(self.requests))
        return Load.of(delays, failed, time.monotonic() - begin, len(self.sockets))

    def close(self) -> None:
        for link in self.sockets.values():
            link.close()
