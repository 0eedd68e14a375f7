"""Runs a list of steps on a site, and judges it at each `settle`."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from random import Random

import agent_logs
import checks
from actions import KINDS, Skipped, Step
from advice import Operator
from cluster import FILE, instances
from commands import log
from data import INSTANCES, OWNERS, VOLUMES
from database import Database
from hosts import Failed, require, until
from plan import Line
from programs import TIMERS


class Run:
    def __init__(self, cluster):
        self.cluster, self.data, self.operator = cluster, cluster.data, Operator(cluster)
        # The number of steps that have started, and their kinds in each round.
        self.count, self.rounds = 0, [[]]

    def play(self, line):
        match line:
            case Line():
                self.take(line)
            case ["settle"]:
                self.settle()
            case ["remove_everything"]:
                checks.remove_everything(self.cluster)
            case ["database", seed]:
                Database(self.cluster, Random(seed)).run(incidents=2)
                checks.remove_everything(self.cluster)

    def take(self, line):
        cluster, step = self.cluster, Step(self, line)
        step.linger(step.one_of(0, 0, 0, 0.5, 1.5))
        with suppress(Failed):
            self.data.observe(instances)
        self.count += 1
        log(f"step {self.count}: {line}")
        try:
            KINDS[line.kind](step)
            self.rounds[-1].append(line.kind)
        except (Skipped, Failed) as reason:
            # A step leaves for later whatever must succeed, so this was one of its questions.
            log(f"  skipped: {' '.join(str(reason).split())[:200]}")
        cluster.tick()
        self.advance([it for it in cluster.jobs if it.due <= self.count])
        cluster.spawn("pipeline", "apply", "-f", FILE)

    def advance(self, jobs):
        for job in jobs:
            job.advance()
            if not job.stages:
                self.cluster.jobs.remove(job)

    def repair(self):
        """Ends the faults, continues the jobs, and follows `doctor` once. Returns its findings."""
        cluster = self.cluster
        with suppress(Failed):
            agent_logs.follow(cluster)
        cluster.tick()
        self.advance(list(cluster.jobs))
        for duty in cluster.tidy, cluster.reapply, cluster.keeper.repair, cluster.timers.repair:
            with suppress(Failed):
                duty()
        found = self.operator.follow()
        # The pipeline creates what the operator has accepted as lost.
        cluster.spawn("pipeline", "apply", "-f", FILE)
        return found

    def finish(self, job):
        def look():
            self.advance([job] if job.stages else [])
            if job.stages:
                self.repair()
            require(not job.stages, f"`{job.name}` does not end: {job.error}")

        try:
            self.until_stuck(look)
        except Failed as error:
            raise checks.Unsettled(error) from error

    def await_health(self):
        cluster = self.cluster

        def look():
            found = self.repair()
            for job in cluster.jobs:
                raise Failed(f"`{job.name}` does not end: {job.error}")
            require(not found, f"doctor still reports {found}")
            require(not cluster.timers.running, f"{list(cluster.timers.running)} still run")
            require(not cluster.may_differ, "the wanted state cannot be applied")
            self.data.observe(instances)
            checks.matches_definitions(cluster)
            cluster.keeper.check()

        self.until_stuck(look)

    def until_stuck(self, look):
        """Waits for as long as the operator finds new steps, however slow the machine is."""
        while True:
            taken = len(self.operator.taken)
            try:
                return until(look)
            except Failed:
                if len(self.operator.taken) == taken:
                    raise

    def check(self, check, *arguments):
        """A check may wait for a state, but no longer has the operator's help."""
        until(lambda: (self.cluster.tick(), check(*arguments)))

    def settle(self):
        cluster = self.cluster
        log("settle")
        self.await_health()
        log("all is well")
        self.check(checks.file_applies_unchanged, cluster)
        self.check(checks.is_spread_and_movable, cluster)
        before = {it: self.data.latest.get(it) for it in VOLUMES}
        self.check(checks.takes_writes, cluster, before)
        self.check(checks.nothing_retired_opens_a_port, cluster)
        self.check(checks.listed_backups_exist, cluster)
        if cluster.has_left_release:
            cluster.client.renew_cache()
        self.check(cluster.client.check)
        self.operator.repeat_old_advice()
        self.check(checks.refusals_change_nothing, cluster)
        # Later losses are judged against these backups, so each must have rows.
        with ThreadPoolExecutor() as pool:
            unsaved = sorted(set(INSTANCES) - self.data.saved)
            backups = pool.map(checks.back_up, unsaved)
            cluster.timers.run(*(it for it in TIMERS if it != "drill"))
            list(backups)
        cluster.timers.run("drill")
        self.data.saved.update(OWNERS)
        checks.survives_the_loss_of_a_master(cluster, len(self.rounds))
        self.check(cluster.end_round)
        self.operator.reported.clear()
        self.operator.taken.clear()
        self.rounds.append([])
