"""An operator who repairs the cluster with the steps of `doctor`, from the top.

The test only answers what a person at the machines would know: whether a machine or disk is lost
for good, and so whether anything better than a step's loss exists.
"""

import json
import os
import re
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from cluster import agent_states
from commands import TIMEOUT, ask, execute, log
from data import BORROWED, KEEPER, PLAIN, VOLUMES, owner_of
from hosts import Failed, absence, require
from journal import ROLLBACK, WIPE, Violation
from machines import DATA_DIR, WORK_DIR
from programs import TIMERS, is_trashed

# These findings are about the past, such as the test's crashes, or about a busy machine.
PAST = re.compile(
    r"at p99, an fsync|round trip|unplanned elections|power cycles|failed: its agent was reconciled"
)
# A command that has succeeded gets this many seconds to take effect.
PATIENCE = 3
FOR_LOST_DATA = {"recover", "replace", "restore", "keep_returned"}


def findings():
    # The exit code is not 0 if there are findings.
    words = ["timeout", str(2 * TIMEOUT), "holdfast", "doctor", "-o", "json"]
    done = subprocess.run(words, capture_output=True, check=False)
    require(done.stdout, f"doctor: {done.stderr}")
    found = [it for it in json.loads(done.stdout)["findings"] if it["severity"] != "note"]
    return [it for it in found if it["kind"] != "crash_loop" and not PAST.search(it["what"])]


def for_lost(kind, instance):
    """Returns the advised command of a kind for an instance on a lost machine, if there is one."""
    for step in (step for it in findings() for step in it["steps"]):
        if (step["action"]["type"], step["action"].get("instance")) == (kind, instance):
            return step["argv"]
    return []


class Operator:
    def __init__(self, cluster):
        self.cluster, self.data, self.attempt = cluster, cluster.data, cluster.attempt
        self.taken, self.reported = {}, set()

    def follow(self):
        """Takes the first step that is possible, and returns what `doctor` has reported."""
        found = findings()
        for finding in found:
            if (what := re.sub(r"\d+(\.\d+)? ?(m?s|seconds)\b", "…", finding["what"])) not in self.reported:
                log(f"  doctor: {finding['what']} -> {finding['advice']}")
                self.reported.add(what)
        for finding in found:
            is_restore = finding["kind"] == "restore_unfinished"
            steps = ask("restore status")["steps"] if is_restore else finding["steps"]
            # A step that did not help before must not keep the operator from the other findings.
            before = len(self.taken)
            if self.resolve(finding, steps) and len(self.taken) > before:
                break
        else:
            self.remove_lost_agents()
            self.restore_framework()
        return [it["what"] for it in found]

    def resolve(self, finding, steps):
        for step in steps:
            action = step["action"]
            match action["type"]:
                case "start_agent" if action["agent"] not in self.cluster.dead:
                    return False
                # The newer state of a reverted disk no longer exists.
                case "mount_disk" if "put back the newer" in step["text"]:
                    continue
                case "mount_disk" if not self.lacks_files_for_good(action["agent"]):
                    return False
            key = step["command"] or step["text"]
            # The operator knows that its own drain waits for a fault to end.
            if "--cancel" in key and any("retire" in it.name for it in self.cluster.jobs):
                continue
            if time.monotonic() < self.taken.get(key, 0) + PATIENCE:
                return False
            if self.take(step) if step["kind"] == "change" else self.by_hand(finding, step):
                self.taken[key] = time.monotonic()
                return True
        return False

    def lacks_files_for_good(self, agent):
        """An outdated work directory lists the volumes that were destroyed since its image."""
        host = self.cluster.host_of(agent)
        is_mounted = host and not any(host in it.locks for it in self.cluster.jobs)
        return host in self.cluster.new_disks or is_mounted and agent in self.cluster.reverted

    def has_newest(self, agent, volume):
        host = None if agent in self.cluster.dead else self.cluster.host_of(agent)
        return bool(host) and volume in self.data.holders(host)

    def is_dispensable(self, agent, volume):
        """Two copies have the newest row if nothing was written since one was made."""
        others = (it for it in self.cluster.agent_ids.values() if it != agent)
        is_elsewhere = any(self.has_newest(it, volume) for it in others)
        return is_elsewhere or not self.has_newest(agent, volume) or owner_of(volume) in self.data.harmed

    def is_moot(self, agent, owner):
        """The copy to keep is on a lost disk, and the newest rows are on none of the others."""
        known = [it for it in agent_states() if it in self.cluster.agents]
        has_rows = any(owner in self.data.holders(it).values() for it in known)
        return self.cluster.host_of(agent) in self.cluster.new_disks and not has_rows

    def awaits_later_agent(self):
        """The runbook's first step: the masters cannot wait for an agent that joined after the backup."""
        # A gone agent is known too, and can be adopted only after the restore.
        gone = {self.cluster.host_of(it["id"]) for it in ask("agent list --gone")}
        return bool(set(self.cluster.agents) - set(agent_states()) - gone)

    def take(self, step):
        """Runs a step's command, unless the test knows of better data than the step would keep."""
        action, losses = step["action"], []
        kind, agent, volume = action["type"], action.get("agent"), action.get("volume", "")
        owner = action.get("instance") or owner_of(volume)
        loss = WIPE if step["loses"] == "everything" else ROLLBACK
        if kind == "mark_gone" and agent not in self.cluster.dead or action.get("force") and not owner:
            return False
        if kind == "finish_restore" and self.awaits_later_agent():
            return False
        if kind == "reconcile":
            self.cluster.exempt_from_budget()
        elif kind in FOR_LOST_DATA or kind in ("keep_copy", "restore_volume"):
            is_harmless = not step["gives_up_data"] or self.has_newest(agent, volume)
            is_harmless |= kind == "keep_copy" and self.is_moot(agent, owner)
            is_best = self.data.may_lose(owner) and (loss != WIPE or owner not in self.data.saved)
            if not is_harmless and not is_best:
                return False
            losses = [(owner, loss)] * self.data.may_lose(owner)
        elif kind in ("trash_volume", "forget_volume") and not self.is_dispensable(agent, volume):
            return False
        if kind in ("trash_volume", "keep_recovered") and self.data.may_lose(owner):
            losses = [(owner, ROLLBACK)]
        result = self.attempt(step["argv"], losses)
        if not result.is_refused and "--lost" in step["argv"] and kind != "forget_volume":
            self.cluster.old_advice.append(step["argv"])
        return not result.is_refused

    def by_hand(self, finding, step):
        """Carries out a step that is only a text, if it is one that a soak can cause."""
        text = step["text"]
        if found := re.search(r"run `holdfast (volume destroy (\S+)/\w+/(\S+))`, then restore", text):
            is_replaceable = found[3] in self.data.saved and self.is_dispensable(found[2], found[3])
            return is_replaceable and self.attempt(f"{found[1]} --yes")
        if found := re.search(r"holdfast-volume-backup restore (\w+) (\S+) NEW_AGENT ([\w-]+)", text):
            return self.restore_backup(*found.groups())
        if found := re.search(r"finish the import into (\S+)/(\w+)/([\w-]+)", text):
            agent, role, volume = found.groups()
            return self.restore_backup(role, agent, volume)
        if found := re.search(r"holdfast (volume forget \w+)", text):
            # The finding names the volume as ROLE/ID, or its last copy as AGENT/ROLE/ID.
            return self.forget(found[1], re.search(r"/([\w.-]+) ", finding["what"])[1])
        if found := re.match(r"(?:to keep \S+, )?run `holdfast (volume destroy (\S+)/\w+/(\S+))`", text):
            return self.is_dispensable(found[2], found[3]) and self.attempt(f"{found[1]} --yes")
        if found := re.search(r"out of its file, and run `holdfast (volume destroy (\S+)/\w+/(\S+))`", text):
            if not self.is_dispensable(found[2], found[3]):
                return False
            self.cluster.sizes.pop(found[3], None)
            self.cluster.write_file()
            return self.attempt(f"{found[1]} --yes")
        if found := re.search(r"destroy one, as with `holdfast volume destroy (\S+)/(\w+)/(\S+)`", text):
            return self.destroy_either(*found.groups())
        if found := re.search(r"its data, run `holdfast (volume restore (\S+)/\w+/(\S+))`", text):
            return not self.is_dispensable(found[2], found[3]) and self.attempt(found[1])
        if found := re.search(r"holdfast (reservation delete rsv-\w+)", text):
            return self.attempt(f"{found[1]} --yes")
        if found := re.search(r"holdfast ((reservation|volume) move \S+ --to [\w-]+)", text):
            return self.attempt(found[1])
        if found := re.search(r"holdfast (backup scan \w+)", finding["what"]):
            return self.attempt(found[1])
        if found := re.search(r"holdfast (volume destroy (\S+)/\w+/(\S+) --lost)", text):
            return not self.has_newest(found[2], found[3]) and self.attempt(f"{found[1]} --yes")
        if found := re.search(r"holdfast (agent adopt ([\w-]+))", text):
            return found[2] not in self.cluster.dead and self.attempt(f"{found[1]} --yes")
        if found := re.search(r"volumes protected on agent (\S+): .*,(\w+):main]", text):
            name = f"{found[1]}/{VOLUMES[found[2]]}/{found[2]}"
            return self.is_dispensable(found[1], found[2]) and self.attempt(f"volume unprotect {name}")
        if "release-disk" in text:
            hosts = [it for it in self.cluster.new_disks if f"({it})" in finding["what"]]
            return any(execute(f"agent release-disk {DATA_DIR}", host=it) for it in hosts)
        if "holdfast ca rotate" in text and not any("keys" in it.locks for it in self.cluster.jobs):
            return self.finish_rotation()
        if found := re.search(r"holdfast (framework teardown ([\w-]+))", text):
            # Restored masters still know a framework that has subscribed again under a new id.
            file = Path(f"{KEEPER}.id")
            is_retired = file.exists() and file.read_text() != found[2]
            return is_retired and self.attempt(f"{found[1]} --yes")
        if finding["what"].endswith("no definition: clone"):
            return self.cluster.define_clone()
        if found := "An empty work" in text and re.search(r"(S\d+) \(now (S\d+)\)", finding["what"]):
            return self.leave_empty_work_dir(*found.groups())
        if found := re.search(r"settings differ: ([\w-]+) .*?(\d\w+) on", finding["what"]):
            return self.attempt(f"settings set --master-flag {found[1]}={found[2]}")
        if "heal --resume" in text:
            return self.attempt("heal --resume")
        if finding["kind"] == "restart_pending" or "restart" in text and finding["kind"] == "damaged_file":
            return self.restart_one(finding["what"])
        if "the next run checks again" in text and "healer" not in self.cluster.timers.running:
            self.cluster.timers.start("healer")
        # The site has no systemd that would start a timer when it is due.
        for name, (_, unit, _) in TIMERS.items():
            if finding["what"].startswith(f"the timer {unit} on "):
                self.cluster.timers.start(name)
        if "drill" in finding["what"]:
            self.cluster.timers.start("drill", "--rounds=1")
        return False

    def destroy_either(self, suggested, role, volume):
        agents = [it["agent_id"] for it in ask("volume list") if it["id"] == volume and not is_trashed(it)]
        for agent in sorted(agents, key=suggested.__ne__):
            if self.is_dispensable(agent, volume):
                losses = [(volume, ROLLBACK)] * self.data.may_lose(volume)
                return self.attempt(f"volume destroy {agent}/{role}/{volume} --yes", losses)
        return False

    def finish_rotation(self):
        result = self.attempt("ca rotate --yes --timeout 3s")
        if result:
            self.cluster.timers.outdated.update(TIMERS)
            self.cluster.save_keys()
        return result

    def leave_empty_work_dir(self, old, new):
        cluster, host = self.cluster, self.cluster.host_of(old)
        if not host or host in cluster.new_disks or any(host in it.locks for it in cluster.jobs):
            return False
        cluster.systemctl("stop", host)
        cluster.power_off(host)
        cluster.replace_disk(host, WORK_DIR)
        cluster.power_on(host)
        cluster.systemctl("start", host)
        return self.attempt(f"agent gone {new} --yes")

    def restart_one(self, report):
        cluster = self.cluster
        names = {it: [it, cluster.agent_ids.get(it, it).rpartition("-")[2]] for it in cluster.agents}
        names |= {host: [host, f"master {it['id']}"] for host, it in cluster.servers().items()}
        for host in (it for it in cluster.masters + cluster.agents if it in names):
            is_free = not any({host, "masters"} & it.locks for it in cluster.jobs)
            if is_free and any(re.search(rf"\b{re.escape(it)}\b", report) for it in names[host]):
                cluster.systemctl("restart", host)
                return True
        return False

    def restore_backup(self, role, lost, volume):
        """Restores onto the agent that has lost the volume, or else onto any that takes it."""
        if volume == BORROWED or not self.data.may_lose(volume):
            return False
        os.environ["RESTIC_REPOSITORY"] = f"/mnt/backups/{role}-volumes"
        working = [it["id"] for it in ask("agent list") if it["state"] == "active"]
        for target in sorted(working, key=lost.__ne__):
            words, losses = ["restore", role, lost, target, volume], [(volume, ROLLBACK)]
            if self.attempt(words, losses, program="holdfast-volume-backup", timeout=4 * TIMEOUT):
                # The volume has the protection of its backup.
                self.cluster.may_differ = True
                return True
        return False

    def forget(self, command, volume):
        """Accepts an empty volume only if no backup has its rows."""
        if volume == BORROWED:
            # Once the instance has its own volume, this one has no data that anybody needs.
            names = [it["id"] for it in ask("volume list")]
            return any(it.startswith(f"{BORROWED}.") for it in names) and self.attempt(f"{command} --yes")
        if volume in self.data.saved or not self.data.may_lose(volume):
            return False
        result = self.attempt(f"{command} --yes", [(volume, WIPE)])
        if result and volume == PLAIN:
            self.cluster.lacks_plain = True
        if result and volume == KEEPER:
            Path(f"{KEEPER}.used").unlink(missing_ok=True)
        return result

    def remove_lost_agents(self):
        """The last step of the runbook, which `doctor` leaves to a person if it gives up a volume."""
        try:
            listed = ask("agent list")
        except Failed:
            return
        for agent in listed:
            if agent["id"] in self.cluster.dead and absence(agent) in ("lost", "planned"):
                self.attempt(f"agent gone {agent['id']} --yes")

    def restore_framework(self):
        """`doctor` leaves a framework's lost volume to its operator if no backup of it was noted."""
        with suppress(Failed):
            found = ask(f"volume inspect {KEEPER}/{KEEPER}") if KEEPER in self.data.harmed else {}
            if found.get("loss"):
                if KEEPER in self.data.saved:
                    self.restore_backup(KEEPER, found["loss"]["agent_id"], KEEPER)
                else:
                    self.forget(f"volume forget {found['uid']}", KEEPER)
            elif found and not any("purge" in it.name for it in self.cluster.jobs):
                self.reserve_for_framework()

    def reserve_for_framework(self):
        """As its guide says, the example takes a volume without CPUs only if its operator adds them."""
        keeper = self.cluster.keeper
        volumes = [it for it in keeper.listed("volume") if not is_trashed(it)]
        has_cpus = any("cpus" in it["quantities"] for it in keeper.listed("reservation"))
        if len(volumes) == 1 and not has_cpus and not ask("restore status")["open"]:
            self.attempt(
                f"reservation create --agent {volumes[0]['agent_id']} --role {KEEPER} "
                f"--resources cpus:0.25;mem:64 --label keeper={KEEPER} --credential keeper.json"
            )

    def repeat_old_advice(self):
        """Runs old advice while all is well, so that each command must be refused."""
        while self.cluster.old_advice:
            command = self.cluster.old_advice.pop()
            if self.attempt(command):
                raise Violation(f"outdated advice was accepted: {' '.join(command)}")
