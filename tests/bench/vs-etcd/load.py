"""Load generators: wrk for Holdfast, and a minimal gRPC client for etcd.

wrk cannot speak gRPC, and etcd's JSON gateway is an extra proxy that would understate etcd.
"""

import json
import random
import select
import socket
import ssl
import struct
import subprocess
import time
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

TIMEOUT = 120  # Seconds, for every wait.
KEYS = 100_000
CLIENTS_PER_CONNECTION = 32

# HTTP/2 frame types and flags (RFC 9113).
DATA, HEADERS, RST_STREAM, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 3, 4, 6, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
PUT_HEADERS = {
    b":method": b"POST",
    b":scheme": b"http",
    b":path": b"/etcdserverpb.KV/Put",
    b":authority": b"localhost",
    b"content-type": b"application/grpc",
    b"te": b"trailers",
}
# A protobuf PutRequest with a key of 8 bytes and a value of 256.
PUT_REQUEST = b"\x0a\x08%08d\x12\x80\x02" + b"v" * 256


class BenchError(Exception):
    """A measurement could not be made."""


@dataclass
class Load:
    """The result of one load run. `calls` counts only the successful ones."""

    calls: int
    failed: int
    seconds: float
    median_ms: float
    p99_ms: float
    p999_ms: float

    @property
    def rate(self) -> float:
        return self.calls / self.seconds

    @classmethod
    def of(cls, delays: list[float], failed: int, seconds: float, clients: int) -> "Load":
        """Counts latencies as wrk does, so that the tails of all load generators are comparable.

        A client that waits for a slow call sends no others, which would hide a stall (coordinated
        omission). Each call that it would have sent at its usual rate adds a sample.
        """
        samples = list(delays)
        usual = seconds * clients / max(len(delays), 1)
        for delay in delays:
            samples += [delay - missed * usual for missed in range(1, int(delay / usual))]
        samples = sorted(samples) or [0.0]
        quantiles = (samples[int(len(samples) * it)] * 1000 for it in (0.5, 0.99, 0.999))
        return cls(len(delays), failed, seconds, *quantiles)


def output(*command, environment=None):
    """Runs a command and returns its standard output."""
    words = [str(word) for word in command]
    result = subprocess.run(words, capture_output=True, text=True, check=False, env=environment)
    if result.returncode != 0:
        raise BenchError(f"{' '.join(words[:3])}: {(result.stderr or result.stdout).strip()}")
    return result.stdout


def wrk(url, bodies, clients, seconds, *options):
    script = Path(__file__).with_name("reserve.lua")
    flags = ["-t1", f"-c{clients}", f"-d{seconds}s", "--timeout=10s", "-s", script, *options]
    return Load(**json.loads(output("wrk", *flags, url, "--", *bodies).splitlines()[-1]))


def frame(kind, flags, stream, payload=b""):
    return struct.pack(">IBI", len(payload) << 8 | kind, flags, stream) + payload


class EtcdConnection:
    """Sends concurrent puts. They are too few and too small to exhaust etcd's receive window."""

    def __init__(self, port, tls: ssl.SSLContext | None = None, token: str = ""):
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket)
        # HPACK: the first request adds its headers to the dynamic table, and later ones refer to them.
        headers = PUT_HEADERS | ({b"token": token.encode()} if token else {})
        self.literal = b"".join(b"\x40%c%b%c%b" % (len(k), k, len(v), v) for k, v in headers.items())
        self.indexed = bytes(0x80 | (62 + n) for n in reversed(range(len(headers))))
        self.fileno, self.close = self.socket.fileno, self.socket.close
        self.stream, self.started, self.unread, self.failed = 1, {}, b"", 0
        self.unsent = [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
            frame(SETTINGS, 0, 0),
            frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30)),
        ]

    def put(self, count):
        """Sends this many puts, and any acknowledgements that are due."""
        for _ in range(count):
            request = PUT_REQUEST % random.randrange(KEYS)
            headers = self.literal if self.stream == 1 else self.indexed
            self.unsent += [
                frame(HEADERS, END_HEADERS, self.stream, headers),
                frame(DATA, END_STREAM, self.stream, struct.pack(">xI", len(request)) + request),
            ]
            self.started[self.stream] = time.monotonic()
            self.stream += 2
        if self.unsent:
            self.socket.sendall(b"".join(self.unsent))
            self.unsent.clear()

    def receive(self):
        """Reads once, and returns the latencies of the puts that succeeded."""
        received = self.socket.recv(1 << 16)
        if not received:
            raise BenchError("etcd closed the connection")
        data, start, now, latencies = self.unread + received, 0, time.monotonic(), []
        while start + 9 <= len(data):
            head, flags, stream = struct.unpack_from(">IBI", data, start)
            kind, end = head & 0xFF, start + 9 + (head >> 8)
            if end > len(data):
                break
            if kind in (SETTINGS, PING) and not flags & ACK:
                self.unsent.append(frame(kind, ACK, 0, data[start + 9 : end] * (kind == PING)))
            elif stream in self.started:
                # Only a successful call has a response message.
                if kind == DATA:
                    latencies.append(now - self.started.pop(stream))
                elif kind == RST_STREAM or (kind == HEADERS and flags & END_STREAM):
                    del self.started[stream]
                    self.failed += 1
            start = end
        self.unread = data[start:]
        return latencies


def etcd_puts(port, clients, seconds, tls: ssl.SSLContext | None = None, token: str = ""):
    """Keeps one put in flight for each client."""
    streams, latencies = min(clients, CLIENTS_PER_CONNECTION), []
    with ExitStack() as stack:
        connections = [
            stack.enter_context(closing(EtcdConnection(port, tls, token)))
            for _ in range(clients // streams)
        ]
        begin, ready = time.monotonic(), connections
        while (elapsed := time.monotonic() - begin) < seconds:
            for connection in ready:
                connection.put(streams - len(connection.started))
            ready = select.select(connections, [], [], seconds - elapsed)[0]
            for connection in ready:
                latencies += connection.receive()
    failed = sum(connection.failed for connection in connections)
    return Load.of(latencies, failed, elapsed, clients)


def etcd_outage_ms(ports, remove_leader):
    """Removes the leader, and returns the time until one of these members accepts a put."""
    with ExitStack() as stack:
        connections = [stack.enter_context(closing(EtcdConnection(port))) for port in ports]
        begin = due = time.monotonic()
        remove_leader()
        while (now := time.monotonic()) < begin + TIMEOUT:
            # A put that was forwarded to the old leader is lost, so new ones do not wait for it.
            if now >= due:
                due = now + 0.005
                for connection in connections:
                    connection.put(1)
            if any(it.receive() for it in select.select(connections, [], [], due - now)[0]):
                return (time.monotonic() - begin) * 1000
    raise BenchError(f"etcd accepted no put within {TIMEOUT} s")
