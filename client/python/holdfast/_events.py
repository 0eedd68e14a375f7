"""Reads the event stream, and opens it again at its cursor whenever it ends or falls silent."""

import asyncio
import json
import math
import time
from collections import deque
from contextlib import suppress
from urllib.parse import urlencode

from ._leader import BACKOFF, NETWORK_ERRORS, PROBE_TIMEOUT, Leader, Replaced, Reply, Request
from .errors import Unavailable
from .schema import Event

LINE_BYTES_MAX = 64 << 20


class Stream:
    """Reads only on demand, so a slow consumer holds no backlog in memory."""

    def __init__(self, leader: Leader, cursor: str, timeout: float) -> None:
        self.leader, self.cursor, self.timeout = leader, cursor, timeout
        self.lines: deque[bytes] = deque()
        self.partial = b""
        self.connection: tuple[Reply, asyncio.Task[None]] | None = None
        self.is_closed = False

    async def next(self, timeout: float | None) -> Event | None:
        async with asyncio.timeout(timeout):
            while (event := await self.read()) and event["type"] in ("SUBSCRIBED", "HEARTBEAT"):
                pass
            return event

    async def read(self) -> Event | None:
        """Returns the next line, or None once the stream is closed."""
        deadline = math.inf
        while not self.lines and not self.is_closed:
            if self.connection:
                await self.receive(self.connection[0])
            elif time.monotonic() < deadline:
                deadline = min(deadline, time.monotonic() + self.timeout)
                await self.connect()
            else:
                raise Unavailable("the event stream stays empty; a proxy may be buffering it")
        if self.is_closed:
            self.disconnect()
            return None
        event: Event = json.loads(self.lines.popleft())
        self.cursor = event["cursor"]
        return event

    async def connect(self) -> None:
        target = "/api/v1/events?" + urlencode({"after": self.cursor, "heartbeat": "1s"})
        reply = await self.leader.send(Request("GET", target, {}, is_stream=True), self.timeout)
        self.connection, self.partial = (reply, asyncio.create_task(self.interrupt(reply))), b""

    async def interrupt(self, reply: Reply) -> None:
        with suppress(*NETWORK_ERRORS):
            try:
                await self.leader.monitor(reply.contact)
            except Replaced as replaced:
                self.leader.contact = replaced.contact
        reply.response.close()

    async def receive(self, reply: Reply) -> None:
        data = b""
        with suppress(*NETWORK_ERRORS):
            async with asyncio.timeout(PROBE_TIMEOUT):
                data = await reply.response.content.readany()
        *lines, self.partial = (self.partial + data).split(b"\n")
        self.lines.extend(lines)
        if len(self.partial) > LINE_BYTES_MAX:
            self.disconnect()
            raise Unavailable(f"the event after {self.cursor} exceeds {LINE_BYTES_MAX} bytes")
        if not data:
            self.disconnect()
            if self.leader.contact == reply.contact:
                self.leader.contact = None
                await asyncio.sleep(BACKOFF)

    def disconnect(self) -> None:
        if self.connection:
            (reply, monitor), self.connection = self.connection, None
            monitor.cancel()
            reply.response.close()

    def close(self) -> None:
        self.is_closed = True
        self.disconnect()
