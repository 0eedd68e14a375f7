"""Runs the units of drills, healing and volume backups with their hardening, beside a master.

Hosts 1 to 3 are masters, and 4 and 5 are agents. The timers are on host 1, set up as in the manual.
"""

import json
from concurrent.futures import ThreadPoolExecutor

from hosts import Failure, wait_for

DRILL, HEAL, BACKUP = "holdfast-drill", "holdfast-heal", "holdfast-volume-backup@ledger"
HEALER_HOME = "/var/lib/private/holdfast-heal"
# It asks the scenario for the power cycle, through the only directory that it can write.
POWER_CYCLE = """#!/bin/sh -e
grep -q example "$CREDENTIALS_DIRECTORY/power.conf"
echo "$USER $1" >"$HOME/draft" && mv "$HOME/draft" "$HOME/asked"
while [ -e "$HOME/asked" ]; do sleep 0.2; done
"""
# It fails if it can read a file of the master, directly or through the master's process.
LOOK = """#!/bin/sh
for root in '' "/proc/$1/root"; do
  for file in $(cat /etc/master-files); do
    if head -c 1 "$root$file" >/dev/null 2>&1; then echo "can read $root$file" && exit 1; fi
  done
done
"""
LEDGER = {"volumes": [{"id": "ledger", "role": "ledger", "size": "16MiB", "agent": "10.0.0.5"}]}


def require(condition, text):
    if not condition:
        raise Failure(text)


def expect_failure(done, words):
    printed = " ".join((done.stdout + done.stderr).split())
    require(done.returncode != 0 and words in printed, f"expected '{words}', not: {printed}")


def query(site, words):
    return json.loads(site.control(f"holdfast {words} -o json"))


def findings(site, kind):
    """Returns the texts of one kind, or None while `doctor` cannot reach a leader."""
    done = site.try_control("holdfast doctor -o json")
    found = json.loads(done.stdout or "{}").get("findings")
    if found is None or any(it["kind"] in ("no_leader", "unchecked") for it in found):
        return None
    return [it["what"] for it in found if it["kind"] == kind]


def await_findings(site, kind, *words):
    """Waits until `doctor` has exactly one finding of this kind for each of the words."""

    def is_found():
        texts = findings(site, kind)
        is_complete = texts is not None and len(texts) == len(words)
        return is_complete and all(any(word in it for it in texts) for word in words)

    wait_for(f"the findings {words} of the kind {kind}", is_found)


def override(site, unit, name, *lines):
    """Writes a drop-in on host 1, or removes it if there are no lines."""
    file = f"/etc/systemd/system/{unit}.service.d/{name}.conf"
    edit = f"install -D -m 644 /dev/stdin {file}" if lines else f"rm {file}"
    site.on(1, f"{edit}; systemctl daemon-reload", stdin="\n".join(["[Service]", *lines, ""]))


def try_start(site, unit):
    """Runs a unit once, and prints the lines that it has logged."""
    script = f"""
        since=$(journalctl -qn 0 --show-cursor | cut -d ' ' -f 3) status=0
        systemctl start {unit}.service || status=$?
        journalctl --sync; journalctl -q -o cat -u {unit}.service --after-cursor "$since"
        exit $status"""
    return site.try_on(1, script)


def start(site, unit):
    done = try_start(site, unit)
    require(done.returncode == 0, f"{unit} has failed: {done.stdout}{done.stderr}")
    return done.stdout


def await_absence(site, n, kind):
    def is_reached():
        (agent,) = (it for it in query(site, "agent list") if it["hostname"] == f"10.0.0.{n}")
        return (agent.get("absence") or {}).get("kind") == kind

    wait_for(f"the absence {kind} of agent {n}", is_reached)


def with_controller(site, command, power_cycle):
    """Runs a command that cycles host 4, and plays that host's controller."""
    with ThreadPoolExecutor() as pool:
        running = pool.submit(command)

        def request():
            return site.try_on(1, f"cat {HEALER_HOME}/asked").stdout or running.done()

        asked = wait_for("a request for a power cycle", request)
        if asked is True:
            raise Failure(f"no power cycle was asked for: {running.result()}")
        try:
            require(
                asked.split() == [HEAL, "10.0.0.4"], f"the program got the user and host {asked}"
            )
            power_cycle()
        finally:
            site.on(1, f"rm {HEALER_HOME}/asked")
        return running.result()


def form(site):
    site.boot(1, 2, 3, 4, 5)
    site.install(site.package, 1, 2, 3, 4, 5)
    site.control("""
        holdfast init --masters 10.0.0.1,10.0.0.2,10.0.0.3 --agents 10.0.0.4,10.0.0.5 --out it \
          --master-flag agent-ping-timeout=5secs --master-flag max-agent-ping-timeouts=3
        for n in 1 2 3 4 5; do
          tar -cC it/hosts/10.0.0.$n . | ssh 10.0.0.$n sudo tar -xC /etc/holdfast --no-overwrite-dir
        done
        holdfast context import it/clients/context.toml; holdfast context use it""")
    for n in 1, 2, 3:
        site.on(
            n, "chown -R holdfast: /etc/holdfast/master*; systemctl enable --now holdfast-master"
        )
    for n in 4, 5:
        site.on(n, "systemctl enable --now holdfast-agent")
    site.control("holdfast server wait; holdfast agent wait 10.0.0.4; holdfast agent wait 10.0.0.5")
    site.control("holdfast apply -f - --wait", stdin=json.dumps(LEDGER))


def copy(site, file):
    site.control(f"ssh 10.0.0.1 sudo install -m 600 /dev/stdin /etc/holdfast/{file} <{file}")


def set_up(site):
    site.control("""
        holdfast principal create drill --drill --file drill.toml
        holdfast principal create healer --heal --file heal.toml
        holdfast principal create backup-ledger --role ledger --file backup-ledger.toml""")
    for file in "drill.toml", "heal.toml", "backup-ledger.toml":
        copy(site, file)
    site.on(1, "install /dev/stdin /etc/holdfast/power-cycle", stdin=POWER_CYCLE)
    files = """
        cd /etc/holdfast; umask 077; echo example | tee power.conf >backup-ledger.key
        echo RESTIC_REPOSITORY=/mnt/backups/ledger >backup-ledger.env
        restic init -r /mnt/backups/ledger -p backup-ledger.key
        chown -R holdfast /mnt/backups/ledger"""
    site.on(1, files)
    heal_after(site, "10mins")


def heal_after(site, wait):
    flags = f"--after {wait} --cycle /etc/holdfast/power-cycle --max-cycles 2"
    override(site, HEAL, "flags", f'Environment="HEAL_FLAGS={flags}"')


def every_unit_succeeds(site):
    site.on(1, f"systemctl enable --now {HEAL}.timer {DRILL}.timer {BACKUP}.timer")
    site.on(1, f"systemctl stop {DRILL}.timer {BACKUP}.timer")

    def successes():
        return {it["unit"] for it in query(site, "context timers") if it["succeeded_at"]}

    wait_for("a run of healing by its timer", lambda: HEAL in successes())
    # From here on, only the scenario starts a unit.
    site.on(1, f"systemctl stop {HEAL}.timer")
    require("saved volume ledger/ledger" in start(site, BACKUP), "no volume was saved")
    require(successes() == {HEAL, BACKUP}, "the masters have not recorded both successes")
    site.control("holdfast server wait")
    require("0 violations" in start(site, DRILL), "the drill was skipped")
    site.control("holdfast server wait")
    await_findings(site, "timer_stopped")


def no_unit_reads_a_masters_files(site):
    site.on(1, "install /dev/stdin /usr/local/bin/look", stdin=LOOK)
    files = site.on(1, "find /{etc,var/lib}/holdfast/master -type f | tee /etc/master-files")
    require("secrets.key" in files and "issuer-key.pem" in files, f"the master has only {files}")
    pid = site.on(1, "systemctl show --value -p MainPID holdfast-master").strip()
    expect_failure(site.try_on(1, f"runuser -u holdfast look {pid}"), "can read")
    site.on(1, "cp -a /etc/holdfast/master /root; chmod -R a+rX /etc/holdfast/master")
    for unit in DRILL, HEAL, BACKUP:
        override(site, unit, "look", "ExecStart=", f"ExecStart=/usr/local/bin/look {pid}")
        start(site, unit)
        override(site, unit, "look")
    site.on(1, "cp -a --attributes-only /root/master /etc/holdfast")


def backups_reach_a_server_over_sftp(site):
    keys = """
        install -d -o holdfast -m 700 /var/lib/holdfast/.ssh; cd /var/lib/holdfast/.ssh
        ssh-keygen -qt ed25519 -N '' -f id_ed25519; ssh-keyscan 10.0.0.2 >known_hosts
        chown holdfast *; cat id_ed25519.pub"""
    site.on(2, "cat >>/home/admin/.ssh/authorized_keys", stdin=site.on(1, keys))
    repository = """
        export RESTIC_REPOSITORY=sftp:admin@10.0.0.2:ledger RESTIC_PASSWORD=example
        cp /etc/holdfast/backup-ledger.env /root; cd /
        runuser -u holdfast -- restic --no-cache init
        echo RESTIC_REPOSITORY=$RESTIC_REPOSITORY >/etc/holdfast/backup-ledger.env"""
    site.on(1, repository)
    start(site, BACKUP)
    require(site.on(2, "ls /home/admin/ledger/snapshots"), "the server has no snapshot")
    site.on(1, "cp /root/backup-ledger.env /etc/holdfast")


def doctor_notices_broken_timers(site):
    """Root's restic locks the backup out, and the healer's user cannot run its program."""
    restic = "restic -r /mnt/backups/ledger -p /etc/holdfast/backup-ledger.key"
    site.on(1, f"{restic} repair index --read-all-packs; chmod 700 /etc/holdfast/power-cycle")
    for unit, words in (HEAL, "cannot execute it"), (BACKUP, "run: chown -R holdfast"):
        override(site, unit, "limit", "Environment=OVERDUE_AFTER=1s")
        expect_failure(try_start(site, unit), words)
        override(site, unit, "limit")
    broken = [f"{unit} on host1 has not succeeded" for unit in (HEAL, BACKUP)]
    await_findings(site, "timer_stopped", *broken)

    leader = int(query(site, "server wait")["leader"].rpartition(".")[2])
    site.on(leader, "systemctl stop holdfast-master")
    site.control("holdfast principal rotate healer --file heal.toml")
    await_findings(site, "timer_stopped", *broken)
    site.on(leader, "systemctl start holdfast-master")
    site.control("holdfast server wait")

    for is_change in True, False:
        retired = query(site, "timer retire backup-ledger --host host1")
        require(retired == {"changed": is_change}, f"timer retire printed {retired}")
    await_findings(site, "timer_stopped", broken[0])
    copy(site, "heal.toml")
    site.on(1, "chmod 755 /etc/holdfast/power-cycle")
    start(site, HEAL)
    await_findings(site, "timer_stopped")


def the_test_runs_as_the_timer_would(site):
    def test():
        return site.try_on(1, "holdfast heal --test 10.0.0.4")

    def power_cycle():
        site.power_off(4)
        site.cut(4)
        site.boot(4)
        site.mend(4)

    site.control("holdfast agent drain 10.0.0.4 --wait --yes")
    site.on(1, "chmod 700 /etc/holdfast/power-cycle")
    expect_failure(test(), "cannot execute it")
    site.on(1, "chmod 755 /etc/holdfast/power-cycle")
    override(site, HEAL, "sandbox", "InaccessiblePaths=/etc/holdfast/power-cycle")
    expect_failure(test(), "cannot execute it")
    override(site, HEAL, "sandbox")
    expect_failure(with_controller(site, test, lambda: None), "has not seen the machine off")
    done = with_controller(site, test, power_cycle)
    require(done.returncode == 0 and "passed:" in done.stdout, f"the test has failed: {done}")
    left = site.on(1, "find /run/systemd/system /run/systemd/transient -name 'holdfast-heal-test*'")
    require(not left, f"the test has left {left}")
    site.control("holdfast agent reactivate 10.0.0.4")


def a_machine_that_keeps_hanging_is_left_alone(site):
    def hang():
        site.power_off(4)
        site.cut(4)
        await_absence(site, 4, "lost")

    def power_on():
        site.mend(4)
        site.boot(4)

    def heal():
        with_controller(site, lambda: start(site, HEAL), power_on)
        site.control("holdfast agent wait 10.0.0.4")

    heal_after(site, "1s")
    for expected in (), ("has needed 2 power cycles",):
        hang()
        heal()
        await_findings(site, "repeated_power_cycles", *expected)
    hang()
    expect_failure(try_start(site, HEAL), "is left alone")
    await_findings(site, "healing_refused", "--max-cycles 2")
    site.control("holdfast heal --resume")
    heal()
    await_findings(site, "repeated_power_cycles")


def doctor_notices_timers_that_are_cut_off(site):
    site.control("holdfast ca rotate --yes")
    await_findings(
        site, "timer_stopped", *(f"{it} on host1 cannot connect" for it in (DRILL, HEAL))
    )
    expect_failure(try_start(site, HEAL), "untrusted CA")
    site.control("holdfast timer retire --host host1")
    await_findings(site, "timer_stopped")


def run(site):
    for step in (
        form,
        set_up,
        every_unit_succeeds,
        no_unit_reads_a_masters_files,
        backups_reach_a_server_over_sftp,
        doctor_notices_broken_timers,
        the_test_runs_as_the_timer_would,
        a_machine_that_keeps_hanging_is_left_alone,
        doctor_notices_timers_that_are_cut_off,
    ):
        print(f"timers: {step.__name__.replace('_', ' ')}")
        step(site)
