"""Jobs on services, their backups, and the example framework."""

import signal
from pathlib import Path

import hosts
from cluster import TOKEN_PREFIX, open_jobs, open_purges
from commands import ask, must
from data import KEEPER, SIZES, members
from hosts import require
from journal import ROLLBACK, WIPE

from .step import Skipped, kind


def env(step, release):
    return step.cluster.services[step.service]["env"] | {"RELEASE": release}


def target(step):
    """Returns `--to` with another agent, or leaves the choice to the masters."""
    return step.some_of(f"--to {step.other_agent(step.home(step.instance))}")


@kind
def update_service(step):
    main, *others = step.cluster.services[step.service]["volumes"]
    fixed = {"client": 31900 + list(SIZES).index(step.service)}
    changes = {
        "env": env(step, f"r{step.number}"),
        "resources": {"cpus": 0.25, "mem": step.one_of(64, 96, 128)},
        "ports": step.one_of(["client"], ["client", "peer"], fixed),
        "sidecars": step.one_of([], [{"command": "exec sleep infinity"}]),
    }
    others = others or step.one_of([], [{"name": "extra", "size": 18}])
    growth = {"volumes": [main | {"size": main["size"] + 2}, *others]}
    # The file that declares a borrowed volume also has its size.
    is_growth = step.rng.getrandbits(1) and step.service != "tenant"
    step.cluster.apply(step.service, **(growth if is_growth else changes))


@kind
def break_update(step):
    cluster, service = step.cluster, step.service
    step.lock(service)
    good = cluster.services[service]["env"]
    cluster.apply(service, env=env(step, "broken"))

    def repair():
        cluster.services[service]["env"] = good
        if step.rng.getrandbits(1):
            cluster.attempt(f"service revert {service}")
        cluster.insist(cluster.apply(service))

    step.later(repair)


@kind
def scale_service(step):
    def scale_to(count):
        step.data.exempt.update(members(step.service)[count:])
        step.cluster.services[step.service]["instances"] = count
        step.cluster.insist(step.attempt(f"service scale {step.service} {count}"))

    usual = SIZES[step.service]
    scale_to(step.one_of(1, 2, 4) if usual > 1 else 0)
    step.later(lambda: scale_to(usual))


@kind
def move_instance(step):
    flags = step.some_of("--keep-source 3s", "--rate-limit 80KiB")
    step.attempt(f"service move {step.instance} {target(step)} {flags}")


@kind
def stop_service(step):
    subject = step.one_of(step.service, step.instance)
    if subject == step.service:
        step.data.exempt.update(members(subject))
    step.attempt(f"service stop {subject}")
    step.later(lambda: step.cluster.insist(step.attempt(f"service start {subject}")))


@kind
def restart_service(step):
    if step.rng.getrandbits(1):
        step.attempt(f"service restart {step.one_of(step.service, step.instance)}")
    else:
        token = f"{TOKEN_PREFIX}{step.number}"
        step.cluster.set_token(token)


@kind
def delete_service(step):
    names = members(step.service)
    step.data.exempt.update(names)
    if step.rng.randrange(4):
        step.attempt(f"service delete {step.service} --yes")
    else:
        losses = [(name, WIPE) for name in names]
        step.attempt(f"service delete {step.service} --delete-volumes --yes", losses)
    step.later(lambda: step.cluster.insist(step.cluster.apply(step.service)))


@kind
def replace_instance(step):
    step.attempt(f"service replace {step.instance} --yes", [(step.instance, WIPE)])


@kind
def back_up_instance(step):
    step.attempt(f"backup create {step.one_of(step.service, step.instance)}")


@kind
def manage_backups(step):
    listed = sorted(it["backup_id"] for it in ask(f"backup list {step.instance}"))
    commands = [f"backup scan {step.service}", *(f"backup verify {it} --detach" for it in listed[-1:])]
    proven = [it["backup_id"] for it in ask(f"backup list {step.instance}") if it.get("proven_at")]
    commands += [f"backup delete {it} --yes" for it in sorted(proven)[:-1][:1]]
    step.attempt(step.one_of(*commands))


@kind
def restore_instance(step):
    step.attempt(f"service restore {step.instance} --yes {target(step)}", [(step.instance, ROLLBACK)])


@kind
def clone_service(step):
    cluster = step.cluster
    step.lock("clone")
    if step.service == "group":
        raise Skipped("a clone of three instances only takes longer")
    step.attempt(f"service clone {step.service} clone")

    def delete():
        if "clone" in [it["name"] for it in ask("service list")]:
            cluster.attempt("service delete clone --delete-volumes --yes").required()

    step.later(delete)


@kind
def keep_returned(step):
    superseded = {it["id"].rpartition("-")[0] for it in ask("volume list") if it.get("superseded")}
    for name in sorted(superseded or {step.instance}):
        step.attempt(f"service recover {name} --keep returned --yes", [(name, ROLLBACK)])


@kind
def cancel_job(step):
    commands = {"move": "move cancel", "backup": "backup cancel"}
    jobs = [f"{commands[group]} {number}" for group, number in open_jobs()]
    others = [f"service restart {step.service} --cancel", f"agent drain {step.home()} --cancel"]
    step.attempt(step.rng.choice(jobs or others))


@kind
def kill_task(step):
    if not (run := step.data.serving().get(step.owner)):
        raise Skipped(f"{step.owner} does not run")
    victim = step.one_of("task", "supervisor", "command")
    run.is_exempt |= victim != "task"
    if victim == "command":
        step.attempt(f"task kill {run.task}")
    else:
        hosts.send(signal.SIGKILL, [run.pid if victim == "task" else run.supervisor])


@kind
def restart_framework(step):
    keeper, how = step.cluster.keeper, step.one_of("failover", "growth", "teardown")
    if how == "teardown" and Path(f"{KEEPER}.id").exists():
        step.attempt(f"framework teardown {Path(f'{KEEPER}.id').read_text()} --yes")
    keeper.size += 4 * (how == "growth")
    keeper.is_stale = True
    step.later(keeper.repair)


@kind
def purge_framework(step):
    """The framework is then started again, and creates an empty volume."""
    cluster, file = step.cluster, Path(f"{KEEPER}.id")
    if not file.exists():
        raise Skipped("the framework has not subscribed")
    framework = file.read_text()
    cluster.attempt(f"framework teardown {framework} --yes")
    step.attempt(f"purge framework {framework} --yes", [(KEEPER, WIPE)])

    def start_over():
        # A purge that waits would destroy the volume in a later round.
        for purge in open_purges():
            must(f"purge cancel {purge}")
        # Restored masters may still list the volume that the purge has destroyed.
        require(not ask("restore status")["open"], "a restore is not finished")
        if not cluster.keeper.listed("volume"):
            Path(f"{KEEPER}.used").unlink(missing_ok=True)

    step.later(start_over, cluster.keeper.repair)
