"""Validates a successful response of each operation, which random requests rarely get.

Leaves objects of every kind in the cluster, and writes their ids to the file in the argument.
"""

import json
import os
import sys
import time
from pathlib import Path

import schemathesis
from schemathesis.specs.openapi import checks

API = schemathesis.openapi.from_url(os.environ["CLUSTER_URL"] + "/api/v1/openapi.json")
AUTH = ("ops", os.environ["CLUSTER_SECRET"])
CHECKS = [
    checks.status_code_conformance,
    checks.content_type_conformance,
    checks.response_headers_conformance,
    checks.response_schema_conformance,
]
OPERATIONS = {
    operation["operationId"]: API[path][method]
    for path, methods in API.raw_schema["paths"].items()
    for method, operation in methods.items()
}
NO_BODY = object()
succeeded = set()


def call(operation, body=NO_BODY, query=None, headers=None, **path):
    content = {} if body is NO_BODY else {"body": body, "media_type": "application/json"}
    case = OPERATIONS[operation].Case(path_parameters=path, query=query, headers=headers, **content)
    response = case.call_and_validate(checks=CHECKS, auth=AUTH, timeout=120)
    assert response.status_code < 300, (operation, response.status_code, response.text)
    succeeded.add(operation)
    return response.json() if "application/json" in response.headers.get("content-type", []) else {}


def change(operation, body=NO_BODY, query=None, **path):
    call(operation, body, {"dry_run": "true"}, **path)
    return call(operation, body, query, **path)


def until(description, condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, description
        time.sleep(0.1)


def tagged(kind, **arguments):
    return {"type": kind, kind.lower(): arguments}


def disk(role, label):
    top = {"type": "DYNAMIC", "role": role, "principal": "ops", "labels": {"labels": [label]}}
    return {"name": "disk", "type": "SCALAR", "scalar": {"value": 16}, "reservations": [top]}


def volumes(agent):
    plain, leased = disk("db", {"key": "a"}), disk("tmp", {"key": "holdfast.ttl", "value": "1hrs"})
    mount = {"container_path": "data", "mode": "RW"}
    volume = {**plain, "disk": {"persistence": {"id": "v", "principal": "ops"}, "volume": mount}}
    steps = [tagged("RESERVE", resources=[it]) for it in (plain, leased)]
    steps.append(tagged("CREATE", volumes=[volume]))
    body = {"operations": [{"agent_id": agent, **step} for step in steps]}
    done = change("apply_transaction", body, {"wait": "checkpointed", "timeout": "60s"})
    assert call("apply_transaction", body, {"dry_run": "true"})["failing"]
    call("get_transaction", transaction_id=done["transaction_id"])
    call("get_operation", operation_id=done["operation_ids"][0])

    desired = {"volumes": [{"id": "declared", "role": "db", "size": "16MiB"}]}
    call("apply_state", desired, headers={"Idempotency-Key": "declare"})
    call("get_key", query={"key": "declare"})
    assert call("export_state", query={"role": "db"})["volumes"][0]["id"] == "declared"
    assert change("apply_state", desired)["volumes"][0]["change"] == "unchanged"

    on_agent = {"agent_id": {"value": agent}}
    call("operator_call", tagged("EXPLAIN", operations=steps))
    change("operator_call", tagged("GUARD_ROLE", role="tmp", guarded=True))
    change("operator_call", tagged("RENEW_RESERVATIONS", resources=[leased], **on_agent))
    for it in ("PROTECT", "UNPROTECT"):
        safeguard = tagged("SAFEGUARD_VOLUMES", volumes=[volume], change=it, **on_agent)
        change("operator_call", safeguard)

    name = {"agent_id": agent, "role": "db", "id": "v"}
    access = {**name, "access": "export"}
    ticket = call("issue_volume_ticket", query=access)["ticket"]
    call("redeem_volume_ticket", query=access, headers={"Holdfast-Ticket": ticket})
    uid = call("get_volume_record", query=name)["uid"]
    change("note_volume_backup", {**name, "uid": uid})
    change("forget_volume", {"uid": uid})
    move = change("start_move", {"volume": name})["move_id"]
    until("the move ends", lambda: call("get_move", move_id=move)["ended_at"])
    change("cancel_move", move_id=move)
    purge = change("start_purge", {"role": "tmp"})["purge_id"]
    call("get_purge", purge_id=purge)
    change("cancel_purge", purge_id=purge)
    call("get_restore")
    change("decide_restore", {"finish": {}})
    change("claim_agents", {})
    return ["db", "v", done["transaction_id"], *done["operation_ids"]]


def services():
    definition = {
        "name": "idle",
        "role": "web",
        "command": "exec sleep 3600",
        "resources": {"cpus": 0.5, "mem": "32MiB"},
        "ports": ["main"],
        "volumes": [{"name": "data", "size": "16MiB"}],
        "health": {"command": "true", "interval": "2s"},
        # Limits a generated scale-up to one instance for each agent.
        "placement": {"spread": "agent"},
    }
    change("set_secret", {"name": "password", "role": "web", "value_base64": "cHc="})
    call("rekey_secrets")
    change("create_principal", {"name": "ann", "role": "web", "secret_sha256": "a" * 64})
    change("rotate_principal", {"secret_sha256": "b" * 64}, name="ann")
    framework = {"roles": ["shop"], "users": ["nobody"], "secret": "s" * 32}
    change("set_framework_principal", framework, name="shop")
    call("list_principals")
    change("set_team", {"role": "web", "users": ["games"], "backup_dir": "/mnt/web", "share": 20})
    assert [(it["role"], it["users"]) for it in call("list_teams")] == [("web", ["games"])]
    call("delete_team", query={"role": "web"})
    call("delete_principal", name="ann")
    call("delete_secret", query={"role": "web", "dry_run": "true"}, name="password")
    change("apply_service", definition)
    until("the service runs", lambda: call("get_service", name="idle")["running"])
    service = call("get_service", name="idle")
    task = {"framework_id": service["framework_id"], "task_id": service["instances"][0]["task_id"]}
    change("kill_task", task)
    change("scale_service", {"instances": 2}, name="idle")
    change("edit_service", call("get_service_file", name="idle"), name="idle")
    call("get_service_history", name="idle")
    call("get_service_events", name="idle")
    call("get_service_usage")
    call("get_service_targets")
    change("revert_service", {"version": 1}, name="idle")
    change("restart_service", {}, name="idle")
    change("stop_service", {}, name="idle")
    change("start_service", {}, name="idle")
    change("replace_instance", {"instance": "idle-0"}, name="idle")
    call("delete_service", query={"dry_run": "true"}, name="idle")
    return ["idle", "idle-0", *task.values()]


def backups() -> None:
    change("set_secret", {"name": "backup-key", "role": "saved", "value_base64": "a2V5"})
    target = str(Path("cluster/backups").resolve())
    definition = {
        "name": "saved",
        "role": "saved",
        "command": "exec sleep 3600",
        "resources": {"cpus": 0.1},
        "volumes": [{"name": "data", "size": "16MiB"}],
        "backup": {"to": target, "password": {"secret": "backup-key"}, "max_pause": "60s"},
    }
    change("apply_service", definition)
    until("the service runs", lambda: call("get_service", name="saved")["running"])

    def run(body: object, state: str) -> object:
        job = change("start_backup_job", body)["jobs"][0]["job_id"]
        until(state, lambda: call("get_backup_job", job_id=job)["state"] == state)
        return job

    change("cancel_backup_job", job_id=run({"backup": {"instance": "saved-0"}}, "FINISHED"))
    upload = {"restore": {"instance": "saved-0", "upload": ["data"]}}
    change("complete_upload", job_id=run(upload, "UPLOADING"))


def administration(agent):
    change("finish_upgrade", {})
    peer = os.environ["CLUSTER_PEER"]
    for operation, body in {
        "add_server": {"id": 1, "peer": peer},
        "remove_server": {"id": 1},
        "replace_server": {"old": 1, "new": 2, "peer": peer},
        "transfer_leader": {},
    }.items():
        # A single master can only dry-run these, and the document has no schema for that result.
        case = OPERATIONS[operation].Case(
            body=body, media_type="application/json", query={"dry_run": "true"}
        )
        assert case.call(auth=AUTH).json()["dry_run"], operation
        succeeded.add(operation)
    call("promote_server", {"id": 1})
    call("watch_events", query={"timeout": "100ms"})
    change("step_drill", {"id": 1, "action": "end"})
    call("get_drill")
    change("record_drill", {"id": 2, "outcome": "skipped", "reason": "degraded"})
    change("set_drill_schedule", {"interval_seconds": 604800})
    change("pause_healing", {"seconds": 60})
    change("pause_healing", {"seconds": 0})
    heal = {"run": 1, "after_seconds": 600, "cycle_timeout_seconds": 120}
    assert change("heal", heal)["step"] == "idle"
    assert change("heal", {**heal, "test": agent})["step"] == "refused"
    change("post_acls", None)
    rule = {"principals": {"values": ["ops"]}, "acls": {"type": "ANY"}}
    change("set_acls", {"permissive": True, "manage_acls": [rule]})
    call("check_permission", query={"action": "view_roles"})
    call("get_agent", agent_id=agent)
    change("adopt_agent", agent_id=agent)
    change("set_agent_principal", {"principal": None}, agent_id=agent)
    change("start_drain", {"agent_id": agent})
    call("get_drain", agent_id=agent)
    change("cancel_drain", agent_id=agent)
    gone = tagged("MARK_AGENT_GONE", agent_id={"value": agent})
    OPERATIONS["operator_call"].Case(body=gone, media_type="application/json").call(auth=AUTH)
    assert call("list_agents", query={"gone": "true"})


def path_values(operation):
    """Returns each value of an enumerated path parameter."""
    for it in operation.definition.raw["parameters"]:
        if it["in"] == "path":
            return [{it["name"]: value} for value in it["schema"].get("enum", [])]
    return [{}]


def main():
    until("all features", lambda: (it := call("get_server"))["level"] == it["level_known"])
    agents = [agent["id"] for agent in call("list_agents")]
    administration(agents[-1])
    names = [*agents, *volumes(agents[0]), *services(), "ops", "json", "1s", "view_roles"]
    backups()
    # These need masters with TLS.
    secured = {"create_token", "revoke_token", "get_authorities", "join_agent", "renew_certificate"}
    secured |= {"get_agent_settings", "list_shared_settings", "change_shared_settings"}
    secured |= {"create_master_token", "join_master", "advance_join", "export_keys"}
    secured |= {"get_ca", "rotate_ca", "issue_certificate"}
    secured |= {"announce_addresses", "report_timer", "report_timer_run", "retire_timers"}
    for name, operation in OPERATIONS.items():
        if operation.method.upper() == "GET" and name not in succeeded | secured:
            for path in path_values(operation):
                call(name, **path)
    # This one needs an agent whose disk was restored from a backup.
    missing = OPERATIONS.keys() - succeeded - secured - {"reconcile_agent"}
    assert not missing, f"the scenario does not call {missing}"
    print(f"scenario: {len(succeeded)} of {len(OPERATIONS)} operations succeeded and conform")
    Path(sys.argv[1]).write_text("".join(json.dumps(name) + "\n" for name in names))


main()
