"""The retry rules, against scripted masters. `tests/workloads/clients.py` uses real ones."""

import json
import os
import socket
import threading
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest import mock

from holdfast import (
    Client,
    ConfigError,
    Error,
    Failed,
    OutcomeUnknown,
    Refused,
    Unavailable,
    WaitTimeout,
)

Step = Callable[["Handler"], None]


class Master(ThreadingHTTPServer):
    """Claims to lead, and answers each call with its next step. The last step repeats."""

    def __init__(self, steps: list[Step], at: tuple[str, int]) -> None:
        super().__init__(at, Handler)
        self.address, self.steps = f"{at[0]}:{self.server_port}", steps
        self.term, self.is_silent = 1, False
        self.calls: list[Handler] = []


class Handler(BaseHTTPRequestHandler):
    server: Master

    def do_GET(self) -> None:
        master = self.server
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with suppress(ConnectionError):
            if master.is_silent:
                hang(self)
            elif self.path.startswith(("/redirect", "/health")):
                answer(307, Location=f"//{master.address}")(self)
            else:
                master.calls.append(self)
                (master.steps.pop(0) if master.steps[1:] else master.steps[0])(self)

    do_POST = do_PUT = do_DELETE = do_GET

    def log_message(self, *_: object) -> None:
        pass


def answer(status: int, body: object = b"", **headers: str) -> Step:
    def step(call: Handler) -> None:
        call.send_response(status)
        usual = {"Holdfast-Term": str(call.server.term), "Content-Type": "application/json"}
        for name, value in (usual | headers).items():
            call.send_header(name, value)
        call.end_headers()
        call.wfile.write(body if isinstance(body, bytes) else json.dumps(body).encode())

    return step


def drop(call: Handler) -> None:
    call.connection.shutdown(socket.SHUT_RDWR)


def hang(call: Handler) -> None:
    call.rfile.read()


def stream(*lines: str, tail: str = "", then: Step = drop) -> Step:
    events = (dict(zip(("type", "cursor", "agent_id"), it.split(), strict=False)) for it in lines)
    text = "".join(json.dumps(it) + "\n" for it in events) + tail

    def step(call: Handler) -> None:
        answer(200, text.encode())(call)
        then(call)

    return step


def keys(*masters: Master) -> list[str | None]:
    return [call.headers["Idempotency-Key"] for it in masters for call in it.calls]


class Calls(unittest.TestCase):
    def setUp(self) -> None:
        self.enterContext(mock.patch.dict(os.environ, clear=True))

    def master(self, *steps: Step, at: tuple[str, int] = ("127.0.0.1", 0)) -> Master:
        master = self.enterContext(Master(list(steps), at))
        threading.Thread(target=master.serve_forever, args=[0.01]).start()
        self.addCleanup(master.shutdown)
        return master

    def client(self, *masters: Master) -> Client:
        return self.enterContext(Client([it.address for it in masters], principal="p", secret="s"))

    def test_a_write_keeps_its_key_body_and_credential(self) -> None:
        leader = self.master(answer(503), drop, answer(504), answer(502), answer(200, {"new": 1}))
        follower = self.master(answer(307, Location=f"//{leader.address}/api/v1/apply"))
        client = self.client(follower)
        self.assertEqual(client.apply({"volumes": []}, wait=True), {"new": 1})
        sent = {(it.path, it.body, it.headers["Authorization"]) for it in leader.calls}
        expected = "/api/v1/apply?wait=checkpointed", b'{"volumes": []}', "Basic cDpz"
        self.assertEqual((sent, len(set(keys(leader, follower)))), ({expected}, 1))
        client.apply({})
        self.assertEqual((len(set(keys(leader))), len(follower.calls)), (2, 5))

    def test_a_revoked_secret_is_replaced_from_its_file(self) -> None:
        path = Path(self.enterContext(TemporaryDirectory()), "login.json")
        path.write_text('{"principal": "p", "secret": "s"}')

        def rotate(call: Handler) -> None:
            answer(401)(call)
            path.write_text('{"principal": "p", "secret": "new"}')

        leader = self.master(answer(200, []), rotate, answer(200, []))
        client = self.enterContext(Client(leader.address, credential=path))
        self.assertEqual([client.agents(), client.agents()], [[], []])
        sent = [it.headers["Authorization"] for it in leader.calls]
        self.assertEqual(sent, ["Basic cDpz", "Basic cDpz", "Basic cDpuZXc="])

    def test_the_error_says_whether_a_write_may_have_happened(self) -> None:
        partial = answer(504, {"reason": "WAIT_TIMEOUT", "applied": {"volumes": []}})
        pending = answer(504, {"reason": "WAIT_TIMEOUT"})
        for method, path, steps, expected in [
            ("POST", "/api/v1/apply", [answer(503), answer(507)], Refused),
            ("POST", "/api/v1/apply", [drop, answer(409)], Refused),
            ("POST", "/api/v1/apply", [drop, answer(507)], OutcomeUnknown),
            ("POST", "/api/v1/apply", [answer(504), answer(403)], OutcomeUnknown),
            ("POST", "/api/v1/apply", [answer(500)], OutcomeUnknown),
            ("POST", "/api/v1/tokens", [answer(503), drop], OutcomeUnknown),
            ("DELETE", "/api/v1/services/db", [drop, answer(403)], OutcomeUnknown),
            ("PUT", "/api/v1/acls", [drop, answer(403)], OutcomeUnknown),
            ("POST", "/api/v1/apply", [partial, answer(403)], OutcomeUnknown),
            ("POST", "/api/v1/apply", [pending, drop, answer(500)], WaitTimeout),
            ("POST", "/api/v1/apply", [pending, answer(409)], Refused),
            ("GET", "/api/v1/agents", [answer(504), answer(500)], Unavailable),
        ]:
            master = self.master(*steps)
            with self.assertRaises(Error) as raised:
                self.client(master).call(method, path)
            self.assertEqual((type(raised.exception), len(master.calls)), (expected, len(steps)))
            if isinstance(raised.exception, OutcomeUnknown):
                self.assertEqual(raised.exception.key, keys(master)[0])

    def test_a_timeout_is_certain_only_if_nothing_was_sent(self) -> None:
        master = self.master(answer(200))
        connected = self.client(master)
        connected.apply({})
        master.is_silent = True
        with self.assertRaisesRegex(OutcomeUnknown, "key='mine'"):
            connected.apply({}, key="mine", timeout=0.2)
        with self.assertRaises(Unavailable):
            self.client(master).apply({}, timeout=0.2)

    def test_a_shared_name_passes_masters_that_hang_or_lack_a_quorum(self) -> None:
        def by_arrival(call: Handler) -> None:
            arrivals.setdefault(call.server, len(arrivals))
            call.server.is_silent = arrivals[call.server] == 1
            [answer(503), hang, answer(200, [1])][arrivals[call.server]](call)

        arrivals: dict[Master, int] = {}
        first = self.master(by_arrival)
        second = self.master(by_arrival, at=("127.0.0.2", first.server_port))
        third = self.master(by_arrival, at=("127.0.0.3", first.server_port))
        found = [(0, 0, 0, "", it.server_address) for it in (first, second, third)]
        name = f"masters.test:{first.server_port}"
        with mock.patch("socket.getaddrinfo", return_value=found), Client(name) as client:
            self.assertEqual(client.agents(), [1])
        self.assertEqual(third.calls[0].headers["Host"], name)

    def test_a_call_needs_no_thread_pool(self) -> None:
        # Python's pools refuse work once the main thread has returned.
        self.enterContext(mock.patch.object(ThreadPoolExecutor, "submit", side_effect=RuntimeError))
        self.assertEqual(self.client(self.master(answer(200, [1]))).agents(), [1])

    def test_a_later_term_interrupts_a_write_and_a_watch(self) -> None:
        def elect(call: Handler) -> None:
            new.term += 1
            hang(call)

        self.enterContext(mock.patch("holdfast._events.PROBE_TIMEOUT", None))
        old, new = self.master(elect), self.master(answer(200, {}))
        new.steps.insert(0, answer(307, Location=f"//{old.address}"))
        self.assertEqual(self.client(new).apply({}), {})
        self.assertEqual(keys(new), keys(old) * 2)

        old.term, old.steps = new.term, [stream("SUBSCRIBED 1", then=elect)]
        new.steps = [answer(307, Location=f"//{old.address}"), stream("SUBSCRIBED 1", "A 2-1")]
        self.assertEqual(next(self.client(new).watch(timeout=60))["type"], "A")

    def test_a_watch_resumes_after_its_last_whole_line_and_never_skips(self) -> None:
        master = self.master(
            stream("SUBSCRIBED 4"),
            stream("SUBSCRIBED 4", "A 5-1", tail='{"type": "B", "cur'),
            stream("SUBSCRIBED 5-1", "B 5-2", "HEARTBEAT 9"),
            answer(410, {"reason": "CURSOR_EXPIRED"}),
        )
        events = self.client(master).watch()
        self.assertEqual([events.cursor, next(events)["type"], next(events)["type"]], list("4AB"))
        with self.assertRaises(Refused) as raised:
            next(events)
        self.assertEqual(raised.exception.reason, "CURSOR_EXPIRED")
        cursors = [it.path.split("&")[0].split("=")[1] for it in master.calls]
        self.assertEqual(cursors, ["now", "4", "5-1", "9"])

    def test_an_idle_watch_times_out_or_is_closed(self) -> None:
        client = self.client(self.master(stream("SUBSCRIBED 4", then=hang)))
        with ThreadPoolExecutor() as pool, client.watch() as events:
            reading = pool.submit(lambda: list(events))
            self.assertRaises(TimeoutError, next, client.watch(timeout=0.05))
        self.assertEqual(reading.result(), [])
        events = client.watch()
        client.close()
        self.assertEqual(list(events), [])
        self.assertRaisesRegex(RuntimeError, "closed", client.agents)

    def test_lists_have_all_pages_unless_limited(self) -> None:
        page = answer(200, [1], Link='</api/v1/volumes?after=a%2Bb>; rel="next"')
        master = self.master(page, answer(200, [2]), page)
        client = self.client(master)
        self.assertEqual(client.volumes(shared=False, role=None), [1, 2])
        self.assertEqual(client.volumes(limit=1), [1])
        queries = [it.path.split("?")[1] for it in master.calls]
        self.assertEqual(queries, ["limit=10000&shared=false", "after=a%2Bb", "limit=1"])

    def test_waiting_reports_the_failure_of_an_agent(self) -> None:
        pending = {"transaction_id": "1-1", "state": "TRANSACTION_COMMITTED", "pending": 1}
        end = {"state": "TRANSACTION_PARTIAL", "pending": 0, "operations": [{"message": "no disk"}]}
        client = self.client(self.master(answer(200, pending), answer(200, pending | end)))
        self.assertRaisesRegex(Failed, "PARTIAL: no disk", client.wait, "1-1")

    def test_the_wait_of_the_master_ends_before_the_call(self) -> None:
        master = self.master(answer(200, {}))
        self.client(master).apply({}, wait=True, timeout=9)
        self.assertEqual(master.calls[0].path, "/api/v1/apply?wait=checkpointed&timeout=4500ms")

    def test_only_toml_is_converted(self) -> None:
        master, folder = self.master(answer(200, {})), Path(self.enterContext(TemporaryDirectory()))
        client = self.client(master)
        for text, sent in [
            ("\ufeff[[volumes]]\r\nid = 'a'", b'{"volumes": [{"id": "a"}]}'),
            ("volumes: [{id: 007}]", b"volumes: [{id: 007}]"),
        ]:
            (folder / "state").write_bytes(text.encode())
            client.apply(folder / "state")
            self.assertEqual(master.calls[-1].body, sent)
        (folder / "a.TOML").write_text("a = 1\nb = ?")
        self.assertRaisesRegex(ConfigError, "line 2", client.apply, folder / "a.TOML")

    def test_a_cache_lists_again_after_410_and_keeps_an_event_whose_read_failed(self) -> None:
        self.enterContext(mock.patch("holdfast._events.PROBE_TIMEOUT", None))
        a, b, c = ({"agent_id": it} for it in "abc")
        master = self.master(
            stream("SUBSCRIBED 9"),
            answer(200, [a]),
            answer(410, {"reason": "CURSOR_EXPIRED"}),
            stream("SUBSCRIBED 2", "NEW_KIND 3-1 b", then=hang),
            answer(200, [c]),
            answer(500),
            answer(200, [b]),
        )
        client = self.client(master)
        self.assertRaisesRegex(ValueError, "limit", client.cache_volumes, limit=1)
        with client.cache_volumes(role="db") as cache:
            lists = iter(cache)
            self.assertEqual([next(lists), next(lists)], [[a], [c]])
            self.assertRaises(Unavailable, next, lists)
            self.assertEqual((cache.changed(), cache.items), (True, [b, c]))
            self.assertRaises(TimeoutError, cache.changed, 0)
        self.assertFalse(cache.changed())
        self.assertEqual(master.calls[-1].path, "/api/v1/volumes?limit=10000&agent_id=b&role=db")

    def test_a_cache_drops_a_gone_agent_and_finds_changes_without_events(self) -> None:
        self.enterContext(mock.patch("holdfast._events.PROBE_TIMEOUT", None))
        events, listed = stream("SUBSCRIBED 2", "X 3-1 a", then=hang), answer(200, [{"id": "a"}])
        cache = self.client(self.master(events, listed, answer(404))).cache_agents()
        self.assertEqual((cache.changed(), cache.items), (True, []))

        self.enterContext(mock.patch("holdfast._client.RESYNC_SECONDS", 0))
        master = self.master(stream("SUBSCRIBED 2", then=hang), listed, listed, answer(200, []))
        client = self.client(master)
        cache = client.cache_agents()
        self.assertEqual((cache.changed(), cache.items), (True, []))
        client.close()
        self.assertFalse(cache.changed())
