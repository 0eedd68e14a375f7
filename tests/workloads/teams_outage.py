"""After the step `teams`: access without a quorum, and masters restored from before the revocation."""

import hosts
import teams
from hosts import holdfast, query, require, until


def run(_trial: object) -> None:
    hosts.crash(hosts.MASTERS[1:])
    until(lambda: holdfast("--context sam task logs shop-0"))
    holdfast("--context sam task exec shop-0 -- uname")
    hosts.restore_masters("teams.snap")
    until(teams.check_revoked)
    states = {it["name"]: it["state"] for it in query("principal list")}
    require((states["ann"], states["sam"]) == ("revoked", "active"), states)
    until(
        lambda: require(
            "as nobody: uname" in holdfast("audit list -o json"), "the exec is not audited"
        )
    )
