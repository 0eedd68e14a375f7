"""Rotations of the authorities, the principals' secrets and the secrets' key."""

import json
import re
import secrets
from functools import partial
from pathlib import Path

from commands import ask, must
from hosts import require
from installed import run
from machines import path
from programs import TIMERS

from .step import kind

KEY_FILE = "/etc/holdfast/master/secrets.key"


def keys_in(file):
    """The keys that a master or a restore has written are followed by a comment."""
    return re.findall(r"\w{64}", file.read_text())


@kind
def rotate_authorities(step):
    cluster = step.cluster
    step.lock("keys")
    old, is_prepared = must("ca export"), step.rng.getrandbits(1) and not cluster.is_release

    missed = set() if is_prepared else set(TIMERS)
    prepare = [partial(must, "ca rotate --prepare --timeout 3s"), *cluster.timers.announce(missed)]

    def rotate():
        # A repeat after the end would start another rotation.
        if old in must("ca export"):
            step.attempt("ca rotate --yes --timeout 3s") if step.manner == "once" else interrupted()
        require(old not in must("ca export"), "the old authority is still trusted")
        cluster.retired_authorities.append(old)

    def interrupted():
        cluster.attempt("ca rotate --yes", timeout=step.one_of(0.1, 0.5, 1.5))
        step.manner = "once"

    def renew_files():
        cluster.timers.outdated |= missed

    step.later(*prepare * is_prepared, rotate, renew_files, cluster.save_keys)
    cluster.jobs[-1].advance(stages=1)


@kind
def rotate_operator(step):
    cluster = step.cluster
    step.require_this_release()
    step.lock("keys")
    old = json.loads(Path(ask("context show")["credential"]).read_text())
    if step.attempt("principal rotate operator --yes"):
        cluster.retired_secrets.append(old)
    step.later(cluster.save_keys)


@kind
def rotate_principal(step):
    cluster, whose = step.cluster, step.one_of("framework", "timer", "hosts")
    if whose == "framework":
        cluster.keeper.is_outdated = True
        step.later(cluster.keeper.repair)
    elif whose == "timer":
        cluster.timers.outdated.add(step.one_of(*TIMERS))
        step.later(cluster.timers.repair)
    else:
        step.require_this_release()
        step.lock("keys")
        step.attempt("principal rotate --hosts --yes")
        step.later(cluster.save_keys)


@kind
def rotate_secrets_key(step):
    cluster = step.cluster
    step.lock("keys", "masters")
    new, old = secrets.token_hex(32), keys_in(path(cluster.masters[0], KEY_FILE))

    def write(*keys):
        for host in cluster.masters:
            fill = f"printf '%s\\n' {' '.join(keys)} > {KEY_FILE}.new"
            run(host, f"cp -p {KEY_FILE} {KEY_FILE}.new; {fill}; mv {KEY_FILE}.new {KEY_FILE}")

    def rekey():
        must("secret rekey")

    def require_unused():
        for host in cluster.masters:
            file = path(host, f"{KEY_FILE}.needed")
            needed = keys_in(file) if file.exists() else None
            require(needed == [new], f"{host} still needs an old key")

    write(*old, new)
    stages = [partial(write, new, *old), cluster.save_keys, rekey, require_unused]
    step.later(*stages, partial(write, new), cluster.save_keys)
