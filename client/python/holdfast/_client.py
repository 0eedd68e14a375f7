"""The blocking interface. Each client runs its I/O on an event loop in a thread of its own."""

import asyncio
import json
import re
import threading
import time
import uuid
import weakref
from collections.abc import Callable, Coroutine, Mapping, Sequence
from concurrent.futures import CancelledError, Future
from contextlib import suppress
from typing import Any, Self, TypeVar, cast
from urllib.parse import quote, urlencode

from ._config import Config, File, load, read_text
from ._events import Stream
from ._leader import Leader, Reply, Request
from .errors import Failed
from .schema import Agent, ApplyResult, DesiredState, Event, Reservation, TransactionStatus, Volume

T = TypeVar("T")
Parameter = str | int | bool | None

PAGE_SIZE = 10_000
POLL_SECONDS = 0.1
# These store no outcome under a key, so a lost attempt must not be repeated.
KEYLESS = re.compile(
    r"(/master)?/api/v1/"
    r"(tokens|volume-tickets|join|drill|scheduler|secret-keys/rekey|agents/[^/]+/reconcile)(/.*)?"
)


class Runner:
    """Owns the thread and the connections."""

    def __init__(self, config: Config) -> None:
        started: Future[tuple[asyncio.AbstractEventLoop, Leader]] = Future()
        self.stop, self.is_closed = asyncio.Event(), False

        async def serve() -> None:
            leader = Leader(config)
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

    def run(self, job: Coroutine[Any, Any, T]) -> T:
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
        self._runner = Runner(load(context, {"master": master, **identity, **tls}))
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
        """Brings volumes and reservations to the state in a dictionary, or in a YAML or JSON file.

        With `wait`, it returns only once the agents have all items on disk.
        """
        query: dict[str, Parameter] = {
            "wait": "checkpointed" if wait and not dry_run else None,
            "dry_run": dry_run or None,
            "allow_data_loss": allow_data_loss or None,
        }
        body = desired if isinstance(desired, dict) else read_text(desired).encode()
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

    def watch(self, after: str = "now", *, timeout: float | None = None) -> "Watch":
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
        runner = self._client._runner
        try:
            if event := runner.run(self._stream.next(self._timeout)):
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
