"""The blocking interface. Each client runs its I/O on an event loop in a thread of its own."""

import asyncio
import json
import math
import os
import re
import threading
import time
import tomllib
import uuid
import weakref
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from concurrent.futures import CancelledError, Future
from contextlib import suppress
from typing import Any, Self, cast
from urllib.parse import quote, urlencode

from ._config import File, Source, read_text
from ._events import Stream
from ._leader import Leader, Reply, Request
from .errors import ConfigError, Failed, Refused
from .schema import (
    Agent,
    ApplyResult,
    DesiredState,
    Event,
    Reservation,
    TransactionStatus,
    Volume,
    VolumeRecord,
)

Parameter = str | int | bool | None

PAGE_SIZE = 10_000
POLL_SECONDS = 0.1
# The masters' default for `wait=checkpointed`.
WAIT_SECONDS = 5.0
# A cache reads once for all events within this time.
BATCH_SECONDS = 0.05
# Usage, countdowns and permissions change without an event, so a cache reads its list this often.
RESYNC_SECONDS = 60.0
# With more outdated agents, a cache reads its whole list.
OUTDATED_MAX = 64
# These store no outcome under a key, so a lost attempt must not be repeated.
KEYLESS = re.compile(
    r"(/master)?/api/v1/"
    r"(tokens|volume-tickets|join|drill|scheduler|secret-keys/rekey|agents/[^/]+/reconcile)(/.*)?"
)


class Runner:
    """Owns the thread and the connections."""

    def __init__(self, source: Source) -> None:
        started: Future[tuple[asyncio.AbstractEventLoop, Leader]] = Future()
        self.stop, self.is_closed = asyncio.Event(), False

        async def serve() -> None:
            leader = Leader(source)
            async with leader.session:
                started.set_result((asyncio.get_running_loop(), leader))
                await self.stop.wait()
                for task in asyncio.all_tasks() - {asyncio.current_task()}:
                    task.cancel()

        def main() -> None:
            try:
                asyncio.run(serve())
            except OSError as error:
                started.set_exception(error)

        self.thread = threading.Thread(target=main, name="holdfast", daemon=True)
        self.thread.start()
        self.loop, self.leader = started.result()

    def run[T](self, job: Coroutine[Any, Any, T]) -> T:
        if self.is_closed or not self.thread.is_alive():
            job.close()
            raise RuntimeError("the client is closed, or was created before a fork")
        future = asyncio.run_coroutine_threadsafe(job, self.loop)
        try:
            return future.result()
        except CancelledError:
            raise RuntimeError("the client was closed during the call") from None
        finally:
            # After Ctrl-C, the retries must not go on in the background.
            future.cancel()

    def schedule(self, action: Callable[[], None]) -> None:
        # A closed loop has already released everything.
        with suppress(RuntimeError):
            self.loop.call_soon_threadsafe(action)

    def close(self) -> None:
        self.is_closed = True
        self.schedule(self.stop.set)
        # The garbage collector may call this on any thread, and a name lookup cannot be cancelled.
        if threading.current_thread() is not self.thread:
            self.thread.join(timeout=1)


class Client:
    """A client of one cluster, which threads may share.

    The arguments are the connection flags of the command line. They override the context, which
    overrides the environment. `timeout` limits each call with its retries, in seconds.
    """

    def __init__(
        self,
        master: str | Sequence[str] | None = None,
        *,
        context: str | None = None,
        credential: File | None = None,
        principal: str | None = None,
        secret: str | None = None,
        tls_ca: File | None = None,
        tls_cert: File | None = None,
        tls_key: File | None = None,
        timeout: float = 30,
    ) -> None:
        identity = {"credential": credential, "principal": principal, "secret": secret}
        tls = {"tls-ca": tls_ca, "tls-cert": tls_cert, "tls-key": tls_key}
        self.timeout = timeout
        self._runner = Runner(Source(context, {"master": master, **identity, **tls}))
        self._close = weakref.finalize(self, self._runner.close)

    def agents(self, **filters: Parameter) -> list[Agent]:
        """Lists agents, as in `agents(connected=True)`."""
        return self._list("/api/v1/agents", filters)

    def reservations(self, **filters: Parameter) -> list[Reservation]:
        """Lists reservations, as in `reservations(role="ads")`."""
        return self._list("/api/v1/reservations", filters)

    def volumes(self, **filters: Parameter) -> list[Volume]:
        """Lists volumes, as in `volumes(role="db", id="orders")`."""
        return self._list("/api/v1/volumes", filters)

    def volume_record(self, **name: Parameter) -> VolumeRecord:
        """Reads one volume with its copies, or a lost one, by its `uid` or its `role` and `id`."""
        return cast(VolumeRecord, self.call("GET", "/api/v1/volumes/record", query=name))

    def cache_agents(self) -> Cache[Agent]:
        """Lists agents, and keeps the list current."""
        return Cache(self, "agents", {})

    def cache_reservations(self, **filters: Parameter) -> Cache[Reservation]:
        """Lists reservations, and keeps the list current."""
        return Cache(self, "reservations", filters)

    def cache_volumes(self, **filters: Parameter) -> Cache[Volume]:
        """Lists volumes, and keeps the list current."""
        return Cache(self, "volumes", filters)

    def export(self, role: str | None = None) -> DesiredState:
        """Returns the reservations and volumes of one role, or of all, as input for `apply`."""
        return cast(DesiredState, self.call("GET", "/api/v1/apply", query={"role": role}))

    def apply(
        self,
        desired: DesiredState | File,
        *,
        wait: bool = False,
        dry_run: bool = False,
        allow_data_loss: bool = False,
        key: str | None = None,
        timeout: float | None = None,
    ) -> ApplyResult:
        """Applies the desired state in a dictionary or a YAML, JSON or TOML file.

        With `wait`, it returns only once the agents have all items on disk, or raises `WaitTimeout`.
        """
        query: dict[str, Parameter] = {
            "wait": "checkpointed" if wait and not dry_run else None,
            "dry_run": dry_run or None,
            "allow_data_loss": allow_data_loss or None,
        }
        body = desired if isinstance(desired, dict) else read_desired(desired)
        result = self.call("POST", "/api/v1/apply", body, query=query, key=key, timeout=timeout)
        return cast(ApplyResult, result)

    def wait(self, transaction_id: str, *, timeout: float | None = None) -> TransactionStatus:
        """Waits until the agents have executed a transaction. Raises `Failed` or `TimeoutError`."""
        deadline = time.monotonic() + (self.timeout if timeout is None else timeout)
        path = f"/api/v1/transactions/{quote(transaction_id, safe='')}"
        while True:
            left = max(deadline - time.monotonic(), 1)
            status: TransactionStatus = self.call("GET", path, timeout=left)
            if status["state"] == "TRANSACTION_FINISHED":
                return status
            if not status["pending"]:
                raise Failed(status)
            if time.monotonic() >= deadline:
                raise TimeoutError(f"transaction {transaction_id} still waits for its agents")
            time.sleep(POLL_SECONDS)

    def watch(self, after: str = "now", *, timeout: float | None = None) -> Watch:
        """Subscribes at once, and returns the events after a cursor, each once and in order.

        The iterator raises `TimeoutError` after `timeout` seconds without an event. After
        `Refused` with the reason CURSOR_EXPIRED, start a new watch and read the state again.
        """
        return Watch(self, after, timeout)

    def call(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        query: Mapping[str, Parameter] | None = None,
        if_version: int | None = None,
        key: str | None = None,
        timeout: float | None = None,
    ) -> Any:
        """Calls any route that is not a stream. A write gets a random key unless `key` is given.

        `body` is sent as JSON, unless it is bytes. The result is decoded JSON, the bytes of another
        media type, or None if it is empty. A list has all pages unless `query` has a `limit`.
        """
        query = {name: value for name, value in (query or {}).items() if value is not None}
        half = (self.timeout if timeout is None else timeout) / 2
        if query.get("wait") == "checkpointed" and half < WAIT_SECONDS:
            # The master's wait must end first, because its response tells of the commit.
            query.setdefault("timeout", f"{max(half * 1000, 1):.0f}ms")
        request = prepare(method.upper(), path, body, query, if_version, key)
        return self._fetch(request, timeout, follows_links="limit" not in query)

    def _list(self, path: str, filters: Mapping[str, Parameter]) -> list[Any]:
        query = {name: value for name, value in filters.items() if value is not None}
        request = prepare("GET", path, None, {"limit": PAGE_SIZE, **query}, None, None)
        return cast(list[Any], self._fetch(request, None, follows_links="limit" not in query))

    def _fetch(self, request: Request, timeout: float | None, *, follows_links: bool) -> Any:
        runner, timeout = self._runner, self.timeout if timeout is None else timeout
        reply = runner.run(runner.leader.send(request, timeout))
        result = decode(reply)
        while follows_links and isinstance(result, list) and "next" in reply.response.links:
            target = cast(Any, reply.response.links["next"]["url"]).raw_path_qs
            reply = runner.run(runner.leader.send(Request("GET", target, {}), timeout))
            result += decode(reply)
        return result

    def close(self) -> None:
        """Closes all connections and watches."""
        self._close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Watch:
    """An iterator of events, for one reader. It can go on after `Unavailable` or `TimeoutError`."""

    def __init__(self, client: Client, after: str, timeout: float | None) -> None:
        self._client, self._timeout, runner = client, timeout, client._runner
        self._stream = Stream(runner.leader, after, client.timeout)
        self._close = weakref.finalize(self, runner.schedule, self._stream.close)
        # The first line turns "now" into a cursor, before the caller can change anything.
        runner.run(self._stream.read())

    @property
    def cursor(self) -> str:
        """The position from which another watch would continue."""
        return self._stream.cursor

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Event:
        return self._next(self._timeout)

    def _next(self, timeout: float | None) -> Event:
        runner = self._client._runner
        try:
            if event := runner.run(self._stream.next(timeout)):
                return event
        except RuntimeError:
            if not runner.is_closed:
                raise
        raise StopIteration

    def close(self) -> None:
        """Ends the iteration. Any thread may call it."""
        self._close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Cache[T]:
    """A list that follows the cluster through failovers and restores of the masters.

    Iterating yields it at once, and then after each change. It advances only while its one reader
    iterates or calls `changed`, and can go on after an error. Any thread may read `items`.
    """

    def __init__(self, client: Client, kind: str, filters: Mapping[str, Parameter]) -> None:
        self._filters = {name: value for name, value in filters.items() if value is not None}
        if others := self._filters.keys() & {"limit", "after", "consistency"}:
            raise ValueError(f"a cache takes only filters; remove {min(others)!r}")
        self._client, self._path, self._is_agents = client, f"/api/v1/{kind}", kind == "agents"
        self._by_agent: dict[str, list[T]] = {}
        self._outdated: set[str] = set()
        self._watch: Watch | None = None
        self._resync_at, self._is_closed = -math.inf, False
        self.items: list[T] = []
        self._refresh()

    def changed(self, timeout: float | None = None) -> bool:
        """Waits until `items` has changed, or raises `TimeoutError`. Returns False once closed."""
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        is_due = False
        try:
            while not self._is_closed:
                if self._refresh():
                    return True
                if is_due:
                    raise TimeoutError(f"{self._path} has not changed in {timeout} s")
                # Even a timeout of zero takes the events that have arrived.
                self._collect_events(max(deadline, time.monotonic() + BATCH_SECONDS))
                is_due = time.monotonic() >= deadline
        except StopIteration:
            pass
        except RuntimeError:
            if not self._client._runner.is_closed:
                raise
        return False

    def _collect_events(self, deadline: float) -> None:
        until, suffix = min(deadline, self._resync_at), str(self._filters.get("agent_id", ""))
        while self._watch and (left := until - time.monotonic()) > 0:
            try:
                event = self._watch._next(left)
            except TimeoutError:
                return
            except Refused as error:
                if error.reason != "CURSOR_EXPIRED":
                    raise
                self._watch.close()
                self._watch = None
                return
            agent = event.get("agent_id")
            if agent and agent.endswith(suffix) and "task_id" not in event:
                self._outdated.add(agent)
                until = min(until, time.monotonic() + BATCH_SECONDS)

    def _refresh(self) -> bool:
        """Reads whatever is outdated. The marks are cleared only after all reads have succeeded."""
        if not self._watch:
            # Subscribing first leaves no gap between the list and the events.
            self._watch, self._resync_at = self._client.watch(), -math.inf
            if self._is_closed:
                self._watch.close()
        if time.monotonic() >= self._resync_at or len(self._outdated) > OUTDATED_MAX:
            entries, self._by_agent = self._client._list(self._path, self._filters), {}
            key = "id" if self._is_agents else "agent_id"
            for entry in entries:
                self._by_agent.setdefault(entry[key], []).append(entry)
            self._resync_at = time.monotonic() + RESYNC_SECONDS
        elif self._outdated:
            self._by_agent |= {it: self._read(it) for it in sorted(self._outdated)}
        else:
            return False
        self._outdated.clear()
        before = self.items
        self.items = [it for agent in sorted(self._by_agent) for it in self._by_agent[agent]]
        return self.items != before

    def _read(self, agent: str) -> list[T]:
        if not self._is_agents:
            entries = self._client._list(self._path, {"agent_id": agent, **self._filters})
            return [it for it in entries if it["agent_id"] == agent]
        try:
            return [self._client.call("GET", f"{self._path}/{quote(agent, safe='')}")]
        except Refused as error:
            if error.status != 404:
                raise
            return []

    def __iter__(self) -> Iterator[list[T]]:
        yield self.items
        while self.changed():
            yield self.items

    def close(self) -> None:
        """Ends the iteration. Any thread may call it."""
        self._is_closed = True
        if watch := self._watch:
            watch.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def read_desired(path: File) -> bytes:
    """Converts TOML to JSON. The masters parse the other formats, so that an id 007 stays 007."""
    text = read_text(path)
    try:
        # A desired state in YAML or JSON is never valid TOML.
        if table := tomllib.loads(text):
            return json.dumps(table, ensure_ascii=False, default=str).encode()
    except tomllib.TOMLDecodeError as error:
        if os.fspath(path).lower().endswith(".toml"):
            raise ConfigError(f"{path}: invalid TOML: {error}") from None
    return text.encode()


def prepare(
    method: str,
    path: str,
    body: object,
    query: Mapping[str, Parameter],
    if_version: int | None,
    key: str | None,
) -> Request:
    if not path.startswith("/") or "?" in path or "#" in path:
        raise ValueError(f"invalid path {path!r}: start it with /, and put parameters in `query`")
    texts = {name: json.dumps(it) if isinstance(it, bool) else it for name, it in query.items()}
    is_write = method not in ("GET", "HEAD") and texts.get("dry_run") != "true"
    is_keyless = KEYLESS.fullmatch(path)
    if key is not None and (is_keyless or not key):
        raise ValueError(f"{path} stores no keys" if key else "the key is empty")
    key = (key or str(uuid.uuid4())) if is_write and not is_keyless else None
    headers = {} if if_version is None else {"If-Match": f'"{if_version}"'}
    if body is not None:
        headers["Content-Type"] = "application/json"
    data = body if body is None or isinstance(body, bytes) else encode(body)
    target = f"{path}?{urlencode(texts)}" if texts else path
    return Request(method, target, headers, data, is_write, key)


def encode(body: object) -> bytes:
    return json.dumps(body, ensure_ascii=False, allow_nan=False).encode()


def decode(reply: Reply) -> Any:
    is_json = reply.body and reply.response.content_type == "application/json"
    return json.loads(reply.body) if is_json else reply.body or None
