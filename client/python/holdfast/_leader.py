"""Finds the leader and retries.

A master that loses power closes no connection. So a late response is raced against the news of a
later term, and the loser is cancelled. That is the reason for asyncio.
"""

import asyncio
import base64
import json
import socket
import threading
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple, NoReturn
from urllib.parse import urlsplit

import aiohttp

from ._config import Config, Login, Source
from .errors import ConfigError, OutcomeUnknown, Refused, Unavailable, WaitTimeout

# All times are in seconds.
# A call without a response asks for a new leader after this time.
SILENCE = 0.15
PROBE_INTERVAL = 1.0
PROBE_TIMEOUT = 3.0
SEARCH_TIMEOUT = 10.0
# Each failure at an address delays the call's next attempt there, so the others get their turn.
BACKOFF = 0.05
# In a search, the leader gets these head starts over a follower, and over a master without leader.
FOLLOWER_DELAY, LEADERLESS_DELAY = 0.02, 0.2
# The masters keep a key for at least 5 minutes. A later repeat could execute the call again.
KEY_RETRY_MAX = 270.0
# `principal rotate` replaces a credential file only after the masters have revoked its secret.
CREDENTIAL_WAIT = 2.0
ADDRESSES_MAX = 32
NETWORK_ERRORS = (aiohttp.ClientError, OSError)


class Endpoint(NamedTuple):
    """A `host:port`, which the certificate must match, and one of the host's addresses."""

    master: str
    ip: str


class Contact(NamedTuple):
    """An endpoint that has answered, and the term of its leader, or 0."""

    endpoint: Endpoint
    term: int


class Replaced(ConnectionError):
    def __init__(self, contact: Contact) -> None:
        super().__init__("no response, and another master leads")
        self.contact = contact


@dataclass(frozen=True)
class Request:
    method: str
    target: str
    headers: Mapping[str, str]
    body: bytes | None = None
    is_write: bool = False
    key: str | None = None
    is_stream: bool = False


class Reply(NamedTuple):
    contact: Contact
    response: aiohttp.ClientResponse
    body: bytes

    def refusal(self) -> Refused:
        with suppress(ValueError):
            if isinstance(body := json.loads(self.body), dict):
                return Refused(self.response.status, body)
        return Refused(self.response.status, {"message": self.body.decode(errors="replace")})


@dataclass
class Progress:
    """The part of a call's history that decides its error."""

    cause: str = ""
    # The attempts that may have been executed, including one in flight.
    unsettled: int = 0
    # A response which said that the call is committed, and waits for its agents.
    pending: Reply | None = None


def term_of(response: aiohttp.ClientResponse) -> int:
    return int(response.headers.get("Holdfast-Term", 0))


def leader_of(response: aiohttp.ClientResponse) -> str:
    return urlsplit(response.headers.get("Location", "")).netloc


async def send_once(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """Keeps aiohttp from repeating a PUT or DELETE, whose first attempt would go uncounted."""
    try:
        return await send(request)
    except aiohttp.ClientConnectorError:
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        raise aiohttp.ClientConnectionError(str(error)) from error


async def race[T](*jobs: Awaitable[T]) -> T:
    """Returns or raises the first outcome, and cancels the other jobs."""
    tasks = [asyncio.ensure_future(it) for it in jobs]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        return next(it for it in tasks if it.done()).result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def first_success[T](job: Callable[[str], Awaitable[T]], items: Iterable[str]) -> T:
    """Runs `job` on all items at once, and fails only if it fails on each."""
    distinct = dict.fromkeys(items)
    errors: list[Exception] = []

    async def run(item: str) -> T:
        try:
            return await job(item)
        except (*NETWORK_ERRORS, ConfigError) as error:
            errors.append(error)
        if len(errors) < len(distinct):
            await asyncio.Future()
        is_final = all(isinstance(it, ConfigError) for it in errors)
        raise (ConfigError if is_final else ConnectionError)("; ".join(map(str, errors)))

    return await race(*map(run, distinct))


async def addresses_of(host: str | None) -> list[str]:
    """Looks up a name on its own thread, because asyncio's pool ends with the main thread."""
    result: Future[list[str]] = Future()

    def look_up() -> None:
        if not result.set_running_or_notify_cancel():
            return
        try:
            found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        except (OSError, ValueError) as error:
            result.set_exception(error)
        else:
            result.set_result([str(it[4][0]) for it in found[:ADDRESSES_MAX]])

    threading.Thread(target=look_up, name="holdfast-lookup", daemon=True).start()
    return await asyncio.wrap_future(result)


class Leader:
    """Sends requests to whichever master leads. Used only on its event loop."""

    def __init__(self, source: Source) -> None:
        self.source = source
        # The last login with which a call has succeeded.
        self.accepted: Login = None
        self.contact: Contact | None = None
        self.addresses: dict[str, list[str]] = {}
        self.lookups: dict[str, asyncio.Task[None]] = {}
        self.probes: dict[tuple[Endpoint, str], asyncio.Task[aiohttp.ClientResponse | Exception]]
        self.probes = {}
        # A limit on connections would let stalled calls keep the search for a leader from running.
        connector = aiohttp.TCPConnector(limit=0)
        self.session = aiohttp.ClientSession(connector=connector, timeout=aiohttp.ClientTimeout())

    @property
    def config(self) -> Config:
        return self.source.config

    async def send(self, request: Request, timeout: float) -> Reply:
        progress = Progress()
        timeout = min(timeout, KEY_RETRY_MAX) if request.key else timeout
        try:
            async with asyncio.timeout(timeout):
                return await self.retry(request, progress)
        except TimeoutError:
            cause = progress.cause or "no master has responded"
            error: Exception = Unavailable(f"gave up after {timeout:g} s: {cause}")
        except (ConfigError, Unavailable) as final:
            error = final
        except Refused as refusal:
            # The masters check these before the key, so they say nothing about a lost attempt.
            if refusal.status not in (401, 403, 429, 507):
                raise
            error = refusal
        if request.is_write and progress.pending:
            operation = progress.pending.response.headers.get("Holdfast-Operation-Id")
            cause = f"WAIT_TIMEOUT: operation {operation} is committed, and waits for its agents"
            raise WaitTimeout(cause, request.key, operation) from error
        if request.is_write and progress.unsettled:
            raise OutcomeUnknown(str(error), request.key)
        raise error

    async def retry(self, request: Request, progress: Progress) -> Reply:
        failures: Counter[Endpoint] = Counter()
        is_repeatable = not request.is_write or request.key is not None
        # A call with a single attempt goes only to a master that has just answered.
        contact = self.contact if is_repeatable else None
        while is_repeatable or not progress.unsettled:
            self.source.refresh()
            try:
                contact = contact or await self.find(self.config.masters, failures)
                login = self.config.login
                failures[contact.endpoint] += 1
                sending = self.attempt(contact.endpoint, request, login, progress)
                # A repeat waits longer, because the master may only be slow.
                patience = min(PROBE_TIMEOUT * failures[contact.endpoint], SEARCH_TIMEOUT)
                if is_repeatable:
                    sending = race(sending, self.monitor(contact, patience))
                reply = await sending
                status = reply.response.status
                if status == 307 and (leader := leader_of(reply.response)):
                    progress.cause = f"{contact.endpoint.master} redirects to {leader}"
                    contact = await race(self.find([leader], failures), self.monitor(reply.contact))
                    continue
            except Replaced as replaced:
                contact = replaced.contact
                continue
            except NETWORK_ERRORS as error:
                contact, self.contact, progress.cause = None, None, str(error)
                await asyncio.sleep(BACKOFF)
                continue
            if status in (502, 503, 504):
                contact, progress.cause = None, str(reply.refusal())
                continue
            self.contact = reply.contact
            if status < 300:
                self.accepted = login
                return reply
            if status == 401 and await self.is_replaced(login):
                continue
            raise Unavailable(str(reply.refusal())) if status == 500 else reply.refusal()
        raise Unavailable(progress.cause)

    async def is_replaced(self, refused: Login) -> bool:
        """Waits briefly for the successor of a secret that has worked before."""
        if refused and refused == self.accepted:
            with suppress(TimeoutError):
                async with asyncio.timeout(CREDENTIAL_WAIT):
                    while self.config.login == refused:
                        await asyncio.sleep(BACKOFF)
                        self.source.refresh()
            self.accepted = None
        return self.config.login != refused

    async def attempt(
        self, endpoint: Endpoint, request: Request, login: Login, progress: Progress
    ) -> Reply:
        headers = {"Holdfast-Errors": "json"}
        if login:
            token = base64.b64encode(":".join(login).encode()).decode()
            headers["Authorization"] = f"Basic {token}"
        headers.update(request.headers)
        if request.key:
            headers["Idempotency-Key"] = request.key
        progress.unsettled += 1
        progress.cause = progress.cause or f"{endpoint.master} has not answered the call"
        try:
            response = await self.open(
                endpoint, request.method, request.target, headers, request.body
            )
        except aiohttp.ClientConnectorError:
            progress.unsettled -= 1
            raise
        body = b"" if request.is_stream and response.status == 200 else await response.read()
        reply = Reply(Contact(endpoint, term_of(response)), response, body)
        if response.status not in (500, 502, 504):
            progress.unsettled -= 1
        elif (error := reply.refusal()).reason == "WAIT_TIMEOUT" and not error.applied:
            progress.pending = reply
        return reply

    async def open(
        self, to: Endpoint, method: str, target: str, headers: dict[str, str], body: bytes | None
    ) -> aiohttp.ClientResponse:
        name, ip = urlsplit(f"//{to.master}"), f"[{to.ip}]" if ":" in to.ip else to.ip
        return await self.session.request(
            method,
            f"{'https' if self.config.tls else 'http'}://{ip}:{name.port}{target}",
            headers={"Host": to.master, **headers},
            data=body,
            allow_redirects=False,
            middlewares=() if method == "GET" else (send_once,),
            ssl=self.config.tls or True,
            server_hostname=name.hostname if self.config.tls else None,
        )

    async def probe(self, to: Endpoint, target: str, timeout: float) -> aiohttp.ClientResponse:
        """Calls share a probe, and it outlives them, so a busy master gets few TLS handshakes."""

        async def get() -> aiohttp.ClientResponse | Exception:
            try:
                async with asyncio.timeout(timeout):
                    response = await self.open(to, "GET", target, {}, None)
                    await response.read()
                    return response
            except TimeoutError:
                return ConnectionError(f"{to.master}: no response in {timeout:g} s")
            except NETWORK_ERRORS as error:
                # If it were raised with no call waiting, asyncio would log it.
                return error
            finally:
                del self.probes[to, target]

        if (to, target) not in self.probes:
            self.probes[to, target] = asyncio.create_task(get())
        outcome = await asyncio.shield(self.probes[to, target])
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    async def find(self, masters: list[str], failures: Counter[Endpoint]) -> Contact:
        """Asks all addresses at once. Any master will do, because some calls need no leader."""

        async def ask(endpoint: Endpoint) -> Contact:
            await asyncio.sleep(BACKOFF * failures[endpoint])
            try:
                response = await self.probe(endpoint, "/redirect", SEARCH_TIMEOUT)
            except aiohttp.ClientConnectorCertificateError as error:
                raise ConfigError(f"{endpoint.master}: {error.certificate_error}") from None
            if (leader := leader_of(response)) != endpoint.master:
                await asyncio.sleep(FOLLOWER_DELAY if leader else LEADERLESS_DELAY)
            return Contact(endpoint, term_of(response))

        return await self.at_any(masters, ask)

    async def monitor(self, contact: Contact, patience: float = PROBE_TIMEOUT) -> NoReturn:
        """Raises a network error once a response from `contact` is no longer worth waiting for."""

        async def later_term(endpoint: Endpoint) -> Contact:
            while True:
                with suppress(*NETWORK_ERRORS):
                    # The timeout replaces a connection that has died silently.
                    target = f"/redirect?after_term={contact.term}"
                    if (term := term_of(await self.probe(endpoint, target, 60))) > contact.term:
                        return Contact(endpoint, term)
                await asyncio.sleep(PROBE_INTERVAL)

        async def check_health() -> Contact:
            # No election follows the loss of a follower that forwards the call.
            while True:
                await asyncio.sleep(PROBE_INTERVAL)
                term = term_of(await self.probe(contact.endpoint, "/health", patience))
                # A load balancer may have sent the only poll for a later term to the lost leader.
                if term > contact.term:
                    return Contact(contact.endpoint, term)

        await asyncio.sleep(SILENCE)
        raise Replaced(await race(self.at_any(self.config.masters, later_term), check_health()))

    async def at_any[T](self, masters: list[str], job: Callable[[Endpoint], Awaitable[T]]) -> T:
        async def at(master: str) -> T:
            addresses = await self.resolve(master)
            return await first_success(lambda ip: job(Endpoint(master, ip)), addresses)

        return await first_success(at, masters)

    async def resolve(self, master: str) -> list[str]:
        """Returns the last addresses and refreshes them, so no failover waits for a name server."""

        async def look_up() -> None:
            with suppress(OSError):
                self.addresses[master] = await addresses_of(urlsplit(f"//{master}").hostname)

        if master not in self.lookups or self.lookups[master].done():
            self.lookups[master] = asyncio.create_task(look_up())
        if master not in self.addresses:
            await asyncio.shield(self.lookups[master])
        if master not in self.addresses:
            raise ConnectionError(f"{master}: cannot resolve the name")
        return self.addresses[master]
