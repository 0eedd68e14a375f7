"""Changes of shared settings, roles, teams, ACLs and tokens."""

import json
from pathlib import Path

from commands import ask, must
from data import KEEPER

from .step import kind


@kind
def change_settings(step):
    """`doctor` then names the hosts to restart."""
    flag, unit = step.one_of(("--agent-flag gc-delay", "days"), ("--master-flag offer-timeout", "mins"))
    change = f"settings set {flag}={step.one_of(2, 3, 4)}{unit}"
    step.attempt(step.one_of(change, change, f"settings unset {flag}"))


@kind
def limit_role(step):
    role = step.one_of("db", "shop", "keeper")
    begin, end = step.one_of(
        (f"quota set {role} --limit cpus:1 --force", f"quota remove {role} --yes"),
        (f"role guard {role}", f"role unguard {role}"),
        (f"weight set {role}=2", f"weight set {role}=1"),
    )
    step.attempt(begin)
    step.later(lambda: step.cluster.undo(end))


@kind
def add_team(step):
    cluster, name = step.cluster, f"team{step.number}"
    step.attempt(f"principal create {name} --role {name} --user nobody")
    cluster.attempt(f"team set {name} --user nobody --backup-dir /mnt/backups/{name}")
    cluster.attempt(f"secret set password --role {name} --from-file -", stdin="of the team")
    ends = f"secret delete password --role {name}", f"principal delete {name}", f"team delete {name}"
    step.later(lambda: [cluster.undo(f"{it} --yes") for it in ends])


@kind
def change_roles_of_framework(step):
    step.attempt(f"principal update {KEEPER} --role {KEEPER},scratch{step.number}")
    step.later(lambda: step.cluster.undo(f"principal update {KEEPER} --role {KEEPER}"))


@kind
def replace_acls(step):
    """The same rules move into the replicated state, and back."""
    step.lock("acls")
    Path("acls.json").write_text(json.dumps(ask("auth acls")["acls"]))
    step.attempt("auth acls --set acls.json")
    step.later(lambda: step.cluster.undo("auth acls --reset"))


@kind
def revoke_token(step):
    before = {it["id"] for it in ask("token list")}
    must(f"token create --for {step.one_of('agent', 'master')}")
    for token in {it["id"] for it in ask("token list")} - before:
        step.attempt(f"token revoke {token} --yes")
