"""Keeps the cluster from acting on a generated address, URI, image or command."""

import json
import os
from urllib.parse import unquote, urlsplit

import requests
import schemathesis

# The leader connects to the `peer` in these bodies, even in a dry run. It gets its own address.
CONNECTING = ("/api/v1/servers/add", "/api/v1/servers/replace")
# A service would fetch and run things, and new ACLs would lock the test out.
# A scan of backups would connect to its target.
DRY_RUN_ONLY = ("/api/v1/backup-jobs", "/api/v1/services", "/api/v1/acls")

URL = os.environ["CLUSTER_URL"]
PEER = os.environ["CLUSTER_PEER"]


def with_own_peer(body):
    if isinstance(body, dict):
        return {**body, "peer": PEER} if isinstance(body.get("peer"), str) else body
    return []


@schemathesis.hook
def before_load_schema(ctx: object, raw_schema: object) -> None:
    """Widens the integers that are `int64` only for the sake of Java. Masters accept all of u64."""
    if isinstance(raw_schema, dict):
        if raw_schema.get("format") == "int64" and "minimum" in raw_schema:
            raw_schema["format"] = "uint64"
        # The dry run of a change of membership does not return the declared list.
        if "operationId" in raw_schema and "instead of a list" in raw_schema.get("description", ""):
            parameters = raw_schema["parameters"]
            parameters[:] = [it for it in parameters if it["name"] != "dry_run"]
        raw_schema = list(raw_schema.values())
    if isinstance(raw_schema, list):
        for item in raw_schema:
            before_load_schema(ctx, item)


@schemathesis.hook
def before_call(ctx, case, kwargs):
    # A report on one framework does not read `guarded`. Released masters accept any value there,
    # so an invalid one is tested on the full report.
    query = case.query if isinstance(case.query, dict) else {}
    is_valid = str(query.get("guarded", True)).lower() in ("true", "false")
    if case.path == "/api/v1/diagnostics" and not is_valid:
        query.pop("framework_id", None)
    if case.method.upper() == "GET":
        return
    if case.path in CONNECTING and case.media_type:
        case.body = with_own_peer(case.body)
    if case.path in DRY_RUN_ONLY:
        case.query = {"dry_run": "true"}


def is_harmless(request):
    if not request.url.startswith(URL + "/"):
        return False
    url = urlsplit(request.url)
    path = "/" + "/".join(filter(None, unquote(url.path).split("/")))
    if request.method == "GET" or not request.body:
        return True
    if path.endswith(CONNECTING):
        body = json.loads(request.body)
        return body == with_own_peer(body)
    return not path.endswith(DRY_RUN_ONLY) or url.query == "dry_run=true"


def checked_send(adapter, request, *args, **kwargs):
    """Checks the final bytes too, in case a request has not passed through `before_call`."""
    if not is_harmless(request):
        raise RuntimeError(f"refusing to send {request.method} {request.url}")
    return send(adapter, request, *args, **kwargs)


send = requests.adapters.HTTPAdapter.send
requests.adapters.HTTPAdapter.send = checked_send
