"""Backs up the example framework's volume under writes, loses its machine, and follows the runbook.

The framework runs throughout. Its journal fails the test if a task ever starts on an empty volume.
A declared volume then loses its directory, and is restored after an empty one has taken its name.
"""

import json
import re
import shutil
import sys
from pathlib import Path
from typing import Any

import hosts
import installed
from deployment import run_steps
from hosts import holdfast, query, require, until
from installed import ROOT, run
from manual import blocks, enter
from owners import WORK_DIR, Ledger, SharedHost
from soak.journal import ROLLBACK

PAGE = "backups/volume-backups.md"
UNIT = "holdfast-volume-backup@ledger"
(RUNBOOK,) = blocks("recover/runbook.md#A machine is lost")
(DISK_RUNBOOK,) = blocks("recover/runbook.md#A disk is lost")
ENVIRONMENT = RUNBOOK.splitlines()[0]
SAVE_SHOP = f"{ENVIRONMENT}; KEEP='--keep-last 1' holdfast-volume-backup save shop"


def archives(role: str = "ledger") -> list[dict[str, Any]]:
    found = json.loads(run(None, f"{ENVIRONMENT}; restic snapshots --json --tag role={role}"))
    return [it for it in found if it["paths"][0].endswith(".tar")]


def shop() -> dict[str, Any]:
    """Returns the volume `orders`."""
    return next(it for it in query("volume list --field role=shop") if it["id"] == "orders")


def in_orders(script: str) -> str:
    flags = "--volume orders --user nobody --cpus 0.1 --pending-timeout 60s"
    return run(None, f"holdfast run {flags} -- sh -ec 'cd orders; {script}'")


def break_off(program: str, pattern: str, script: str) -> str:
    """Runs a script that must fail, because a program stops in the middle of an archive."""
    wrapper = Path(f"broken-{program}", program).resolve()
    wrapper.parent.mkdir()
    real = f'/usr/local/bin/{program} "$@"'
    wrapper.write_text(
        f'#!/bin/sh\ncase "$*" in {pattern}) {real} | head -c 20480; exit 1;; esac\nexec {real}\n'
    )
    wrapper.chmod(0o755)
    *earlier, last = script.splitlines()
    return run(None, "\n".join([f"PATH={wrapper.parent}:$PATH", *earlier, f"! {last} 2>&1"]))


def declared() -> list[dict[str, Any]]:
    return list(query("apply --export --role ledger")["reservations"])


class VolumeBackups(SharedHost):
    def run_on(self, host: str, command: str) -> None:
        if command.split() == ["systemctl", "enable", "--now", f"{UNIT}.timer"]:
            require((ROOT / "packaging/systemd/holdfast-volume-backup@.timer").exists(), "no timer")
        elif command.split() == ["systemctl", "start", f"{UNIT}.service"]:
            require(self.run_unit() == 0, "the timer's service has failed")
        else:
            super().run_on(host, command)

    def run_unit(self) -> int:
        unit = installed.start(self.masters[0], ROOT / f"packaging/systemd/{UNIT}.service")
        return unit.wait(hosts.DEADLINE)

    def start(self) -> None:
        self.deploy()
        hosts.shell("mkdir /mnt/volume-backups; mount --bind /run/shared /mnt/volume-backups")
        ids = {it["hostname"]: it["id"] for it in query("agent list")}
        self.ids = {"S0": ids[self.host], "S1": ids[self.spare]}
        self.runbook = re.sub(r"\bS[01]\b", lambda it: self.ids[it[0]].split("-")[-1], RUNBOOK)
        holdfast(f"agent deactivate {self.spare} --wait")
        self.ledger = Ledger(self.masters)
        holdfast(f"agent reactivate {self.spare} --wait")

    def back_up(self) -> None:
        writer = self.ledger.latest()
        self.follow(blocks(f"{PAGE}#Setting up")[0], self.masters[0])
        self.ledger.check()
        self.saved_rows = self.ledger.latest().count
        require(self.run_unit() == 0, "the second backup has failed")
        self.ledger.check()
        require(self.ledger.latest() is writer, "a backup has ended the task")
        log = Path(f"{self.masters[0]}-{UNIT}.log").read_text()
        require("whole export" not in log, log)
        self.good, self.before = archives(), declared()
        self.uid = query("volume list")[0]["uid"]
        require(all(f"uid={self.uid}" in it["tags"] for it in self.good), self.good)

    def lose_the_machine(self) -> None:
        save = f"{ENVIRONMENT}\nholdfast-volume-backup save ledger"
        printed = break_off("holdfast", "volume?export*", save)
        require("was not saved" in printed, printed)
        # That run has left files of root, which the unit could not read.
        hosts.shell("chown -R holdfast /mnt/volume-backups/ledger")
        self.power_off()
        require(self.run_unit() != 0, "the backup of a dead machine has succeeded")
        require(archives() == self.good, "a failed export has changed the snapshots")

    def interrupt_the_restore(self) -> None:
        printed = break_off("restic", "*dump*.tar", self.runbook)
        require("still waits for its data" in printed, printed)
        for host in self.masters:
            self.run_on(host, "systemctl restart holdfast-master")
        self.run_on(self.spare, "systemctl restart holdfast-agent")
        log = self.ledger.log
        offset = len(log.read_text())
        until(lambda: require("only a part" in log.read_text()[offset:], "no offer of the CPUs"))
        require(f"LAUNCH on {self.spare}" not in log.read_text(), "the empty volume was offered")
        require(query("volume list")[0].get("incoming"), "the volume does not wait")

    def restore(self) -> None:
        lost = self.ledger.latest()
        self.ledger.journal.allowed_losses["ledger", ROLLBACK] += 1
        script = f"{ENVIRONMENT}\n{self.runbook.splitlines()[-1]}"
        print(run(None, script))
        self.ledger.check()
        require(self.ledger.latest().host == self.spare, "the task runs elsewhere")
        volume = Path(f"/run/hosts/{self.spare}{WORK_DIR}/volumes/roles/ledger/ledger")
        rows = [it for it in (volume / "rows").read_text().split() if it.endswith(lost.id)]
        require(rows == [f"{n + 1}@{lost.id}" for n in range(len(rows))], f"a gap in {rows}")
        require(len(rows) >= self.saved_rows, f"{len(rows)} of {self.saved_rows} rows are back")
        print(f"{len(rows)} rows are back; {self.saved_rows} were written before the backup")
        require(declared() == [it | {"agent": self.ids["S1"]} for it in self.before], declared())
        require(query("volume list")[0]["uid"] == self.uid, "the restored volume has another uid")
        require("already has its data" in run(None, script), "a repeat has imported again")
        require(self.run_unit() == 0, "the timer does not follow the volume")
        self.ledger.check()

    def age_out_a_backup_without_a_uid(self) -> None:
        orders = {"id": "orders", "size": "16MiB"}
        item = {"name": "shop", "role": "shop", "resources": {"cpus": 0.1}, "volumes": [orders]}
        Path("shop.json").write_text(json.dumps({"reservations": [item]}))
        holdfast("apply -f shop.json --wait")
        # `more` stays unchanged, and makes the volume hold more than its size.
        in_orders("echo old > rows; yes | head -c 17M > more")
        flags = f"--tag role=shop --host {self.ids['S1']} --stdin-filename shop%2Forders.tar"
        export = "holdfast volume export orders -f -"
        run(None, f"{ENVIRONMENT}; restic backup {flags} --stdin-from-command -- {export}")
        in_orders("echo precious > rows")
        run(None, SAVE_SHOP)
        (self.last,) = archives("shop")
        require(f"uid={shop()['uid']}" in self.last["tags"], self.last)

    def lose_the_disk(self) -> None:
        shutil.rmtree(f"/run/hosts/{self.spare}{WORK_DIR}/volumes/roles/shop/orders")
        until(lambda: require(shop()["unavailable"], "the volume is available"))
        script = DISK_RUNBOOK.replace("ledger/ledger", "shop/orders").replace("S0", self.ids["S1"])
        _, destroy, restore = script.splitlines()
        restore = restore.replace("ledger", "shop", 1).replace("ledger", "orders")
        refused = run(None, f"{ENVIRONMENT}; ! {restore} 2>&1")
        require("--lost" in refused and "agent gone" not in refused, refused)
        run(None, destroy)
        run(None, SAVE_SHOP)
        holdfast("apply -f shop.json --allow-data-loss --wait")
        run(None, SAVE_SHOP)
        require(self.last in archives("shop"), "the empty volume has displaced the backup")
        holdfast("volume destroy orders --yes --wait")
        require("was grown" in run(None, f"{ENVIRONMENT}; {restore} 2>&1"), "no warning")
        require(in_orders("cat rows").split() == ["precious"], "another backup was restored")

    def lose_a_plain_volume(self) -> None:
        """Its reservation has nothing but the disk that the lost volume leaves behind."""
        agent = self.ids["S1"]
        place = f"--agent {agent} --role files --size 16 --path notes"
        holdfast(f"volume create notes {place} --reserve --wait")
        run(None, f"{ENVIRONMENT}; holdfast-volume-backup save files")
        shutil.rmtree(f"/run/hosts/{self.spare}{WORK_DIR}/volumes/roles/files/notes")
        until(lambda: holdfast("volume destroy notes --lost --yes --wait"))
        run(None, f"{ENVIRONMENT}; holdfast-volume-backup restore files {agent} {agent} notes")
        (reservation,) = query("reservation list --field role=files")
        require(reservation["quantities"] == {"disk": 16}, reservation)


def main(folder: str) -> None:
    enter(folder)
    it = VolumeBackups(WORK_DIR)
    loss = it.lose_the_machine, it.interrupt_the_restore, it.restore
    disk = it.age_out_a_backup_without_a_uid, it.lose_the_disk, it.lose_a_plain_volume
    run_steps("volume-backups", it.start, it.back_up, *loss, *disk)


if __name__ == "__main__":
    main(sys.argv[1])
