"""Records HTTP exchanges, and turns the answers into patterns. The replay, in
tests/cluster/masters/release/exchanges.rs, describes the format."""

import base64
import http.client
import json
import re
import sys
import time
from collections.abc import Callable
from typing import Any

from api import DEADLINE_SECONDS, Json, until

HEADERS = r"content-type|allow|etag|link|location|www-authenticate|mesos-stream-id|holdfast-.*"
# Keys whose values depend on the build, the host, the clock or the position in the log, even if
# all recordings agree. Only their types are pinned.
VOLATILE = re.compile(
    r"(.*_)?(version|level|time|timestamp|at|seconds|ms|index|bytes|percent|user|digest|term|seq)"
    r"|level_known|applied|committed|last_log|expires_in|restorable_for|cursor|place|etag|link"
    r"|holdfast-.*|(operation|transaction|checkpoint)_ids?|uuid|message|hint|hostname"
    r"|lag|matched|main|targets|service_address|available|blocked_by"
)
# Keys that are null until an agent has measured them.
MEASURED = re.compile(r"(used|available)_(mb|inodes|percent)|enforcement|usage_partial")
# Keys that may also be null or absent, for the same reasons.
UNPINNED = re.compile(r"git_.*|build_.*")
# Lists that may gain elements, or whose order is not defined.
OPEN_LISTS = re.compile(r"capabilities|statuses|failing|fields")
# A later release may give a more specific reason.
GENERAL_REASONS = "CONFLICT", "INVALID_REQUEST"
MORE = "..."
ANY = "<any>"


def basic(principal: str) -> str:
    return "Basic " + base64.b64encode(f"{principal}:password".encode()).decode()


def type_of(value: Any) -> str:
    if value in (ANY, "<number>", "<boolean>"):
        return value
    names = {bool: "<boolean>", int: "<number>", float: "<number>", str: "<string>"}
    return names.get(type(value), ANY)


def pattern(value: Any, key: str = "", is_shape: bool = False) -> Any:
    """Replaces volatile values, and any text of several words, with their types. A shape keeps
    only keys and types."""
    if MEASURED.fullmatch(key):
        return ANY
    is_shape |= bool(VOLATILE.fullmatch(key))
    if isinstance(value, dict):
        kept = (it for it in value.items() if not UNPINNED.fullmatch(it[0]))
        return {name: pattern(it, name, is_shape or key == "flags") for name, it in kept}
    if isinstance(value, list):
        items = [pattern(it, "", is_shape) for it in value]
        if is_shape:
            return [*items[:1], MORE]
        return [*items, MORE] if OPEN_LISTS.fullmatch(key) else items
    is_wording = isinstance(value, str) and (" " in value or value in GENERAL_REASONS)
    return type_of(value) if is_shape or is_wording else value


def merge(one: Any, other: Any) -> Any:
    """Returns a pattern that matches whatever either does."""
    if one == other:
        return one
    if isinstance(one, dict) and isinstance(other, dict):
        return {key: merge(it, other[key]) for key, it in one.items() if key in other}
    if isinstance(one, list) and isinstance(other, list):
        if len(one) == len(other):
            return [merge(*pair) for pair in zip(one, other, strict=True)]
        return [it for it in one if it in other and it != MORE] + [MORE]
    return type_of(one) if type_of(one) == type_of(other) else ANY


def parse_metrics(text: str) -> Json:
    """Returns the type of each metric, and the labels of each series."""
    types = dict(re.findall(r"^# TYPE (\S+) (\S+)", text, re.MULTILINE))
    labels: Json = {}
    for name, rest in re.findall(r"^(\w+)(.*)", text, re.MULTILINE):
        labels.setdefault(name, {}).update(dict.fromkeys(re.findall(r'(\w+)="', rest), True))
    return {"types": types, "labels": labels}


def pointer(value: Any, path: str) -> Any:
    for part in path.split("/")[1:]:
        value = value[int(part)] if isinstance(value, list) else (value or {}).get(part)
    return value


class Recorder:
    """Sends requests in which `${NAME}` stands for a value that an earlier answer has bound."""

    def __init__(self, addresses: dict[str, str], pause: float) -> None:
        self.addresses, self.pause = addresses, pause
        self.variables: dict[str, str] = {}
        self.steps: dict[str, Json] = {}
        self.stream: http.client.HTTPResponse | None = None
        self.events: list[Json] = []

    def send(self, request: Json, opens: bool = False) -> Json:
        text = re.sub(r"\$\{(\w+)}", lambda it: self.variables[it[1]], json.dumps(request))
        request = json.loads(text)
        body = request.get("body", "")
        connection = http.client.HTTPConnection(
            self.addresses[request["to"]], timeout=DEADLINE_SECONDS
        )
        body = body if isinstance(body, str) else json.dumps(body)
        connection.request(request["method"], request["path"], body, request["headers"])
        response = connection.getresponse()
        headers = {k: v for k, v in response.getheaders() if re.fullmatch(HEADERS, k)}
        answer = {"status": response.status, "headers": headers}
        if media := headers.get("content-type", "").split(";")[0]:
            headers["content-type"] = media
        if opens:
            self.stream, self.events = response, []
            return answer
        text = response.read().decode(errors="replace")
        connection.close()
        if request["path"] == "/metrics":
            return answer | {"metrics": parse_metrics(text)}
        return answer | {"body": json.loads(text) if text and media == "application/json" else text}

    def get(self, path: str) -> Any:
        """Reads from the master without recording."""
        return self.send({"to": "master", "method": "GET", "path": path, "headers": {}})["body"]

    def add(self, name: str, step: Json, answer: Json, bind: Json | None, is_shape: bool) -> None:
        if bind:
            step["bind"] = bind
            self.variables |= {key: pointer(answer, path) for key, path in bind.items()}
        text = json.dumps(answer)
        for key, value in self.variables.items():
            text = text.replace(json.dumps(value), f'"${{{key}}}"')
        step["answer"] = {
            key: it if key == "metrics" else pattern(it, key, is_shape and key == "body")
            for key, it in json.loads(text).items()
        }
        number, unique = 1, name
        while unique in self.steps:
            number += 1
            unique = f"{name} #{number}"
        self.steps[unique] = {"name": unique, **step}
        time.sleep(self.pause)

    def ask(
        self,
        line: str,
        body: Any = None,
        *,
        name: str = "",
        to: str = "master",
        headers: Json | None = None,
        refused: bool | None = False,
        wait: Callable[[Any], Any] | None = None,
        bind: Json | None = None,
        opens: bool = False,
        is_shape: bool = False,
    ) -> Any:
        """Records a request such as `GET /roles`. With `wait`, first polls for such a body.
        `refused` is the expected outcome, or None for either."""
        method, path = line.split(" ")
        own = {"authorization": basic("ops")}
        own |= {} if body is None else {"content-type": "application/json"}
        own = {key: it for key, it in (own | (headers or {})).items() if it}
        request = {"to": to, "method": method, "path": path, "headers": own}
        request |= {} if body is None else {"body": body}
        step = {"request": request} | ({"opens": True} if opens else {})
        if wait:
            step["waits"] = True
            until(line, lambda: wait(self.send(request).get("body")))
        answer = self.send(request, opens)
        if refused not in (None, answer["status"] >= 400):
            sys.exit(f"{request} got {answer}")
        name = name or re.sub(r"\$\{(\w+)}", lambda it: it[1].upper(), line)
        self.add(name if to == "master" else f"{to}: {name}", step, answer, bind, is_shape)
        return answer.get("body")

    def event(self, path: str, value: str, bind: Json | None = None) -> None:
        """Records the first unused event of the open stream that has this value at `path`."""
        while not (found := [it for it in self.events if pointer(it, path) == value]):
            line = self.stream.readline()
            self.events.append(json.loads(line if b"{" in line else self.stream.read(int(line))))
        self.events.remove(found[0])
        self.add(f"event {value}", {"event": [path, value]}, {"body": found[0]}, bind, False)
