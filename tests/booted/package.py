"""Deploys the package by the manual's steps by hand, and treats it as an administrator treats any
Debian service: with systemctl, journalctl, reboots, network mounts, and apt.

Hosts 1 to 3 are masters. Host 4 is the agent, with PostgreSQL. It starts with the previous package
if there is one. The backups of host 1 and of the services are on storage that squashes root.
"""

import contextlib
import json
import subprocess
from pathlib import Path

from hosts import ROOT, Failure, SetupFailure, prepare, wait_for

MASTERS, AGENT = (1, 2, 3), 4
SQL = "holdfast task exec postgres-0 -- psql -XAtc"
BACKUP = "backup: {to: /mnt/backups, password: {secret: postgres-password}}\n"
# The mount of a network file system, whose server answers once /run/SOURCE exists.
MOUNT_HELPER = """#!/bin/sh
until [ -e "/run/$1" ]; do sleep 0.2; done
exec mount -t tmpfs none "$2"
"""


def expect(found, expected):
    if found != expected:
        raise Failure(f"expected {expected!r}, found {found!r}")


def until(site, n, script):
    """Waits until a script succeeds on a host, or for 0 on the control machine."""
    attempt = (lambda: site.try_on(n, script)) if n else (lambda: site.try_control(script))
    try:
        wait_for(script, lambda: attempt().returncode == 0, 120)
    except Failure as error:
        done = attempt()
        raise Failure(f"{error}\n{done.stdout}{done.stderr}") from None


def database(site):
    """Waits until the database has its data, and returns its pid."""
    until(site, 0, f"{SQL} 'table kept'")
    return site.on(AGENT, "pgrep -ox postgres")


def expect_clean_stop(site):
    database(site)
    log = site.control("holdfast task logs postgres-0 --both 2>&1")
    if "database system was shut down at" not in log or "not properly shut down" in log:
        raise Failure(f"the database was not shut down cleanly:\n{log}")


def refusal(site, n, script):
    done = site.try_on(n, script)
    if done.returncode == 0:
        raise Failure(f"on host {n}, `{script}` has succeeded")
    return done.stdout + done.stderr


@contextlib.contextmanager
def squashed(site, name):
    """Mounts storage that squashes root in the site's directory. Yields the server's side."""
    mount_point, export = site.directory / name, site.directory / "exports" / name
    for directory in (mount_point, export):
        directory.mkdir(parents=True, exist_ok=True)
    with subprocess.Popen([Path(__file__).with_name("squash.py"), export, mount_point]) as server:
        try:
            wait_for(f"the mount of {name}", mount_point.is_mount, 30, SetupFailure)
            yield export
        finally:
            subprocess.run(["umount", "--lazy", mount_point], check=False)
            server.kill()


def deploy(site):
    site.boot(*MASTERS, AGENT)
    site.install(site.package, *MASTERS)
    site.install(site.previous or site.package, AGENT)
    site.control("""
    holdfast init --masters 10.0.0.1,10.0.0.2,10.0.0.3 --agents 10.0.0.4 --out production \
      --master-flag snapshot-dir=/mnt/master-backups --agent-flag backup-dirs=/mnt/backups
    for host in $(ls production/hosts); do
      (cd production/hosts/$host && tar -c *) | ssh $host sudo tar -xC /etc/holdfast
    done
    holdfast context import production/clients/context.toml
    holdfast context use production
    """)
    for n in MASTERS:
        if n != 1:
            site.on(n, "install -d -o holdfast /mnt/master-backups")
        site.on(n, "chown -R holdfast: /etc/holdfast/master*")
        site.on(n, "systemctl enable --now holdfast-master")
    site.on(AGENT, "systemctl enable --now holdfast-agent")
    until(site, 0, "holdfast agent list | grep 10.0.0.4")
    (site.home / "postgres.yaml").write_text((ROOT / "examples/postgres.yaml").read_text() + BACKUP)
    site.control(f"""
    echo example | holdfast secret set postgres-password --role db --from-file -
    holdfast service apply -f postgres.yaml --wait
    {SQL} 'create table kept ()'
    """)


def units_are_valid(site):
    units = "/usr/lib/systemd/system/holdfast-*[a-z].*"
    expect(site.on(1, f"systemd-analyze verify --man=no {units} 2>&1"), "")
    status = site.on(1, "cat /proc/$(systemctl show -P MainPID holdfast-master)/status")
    for line in ("CapBnd:\t0000000000000000", "NoNewPrivs:\t1", "Seccomp:\t2"):
        expect(line in status.splitlines(), True)
    lintian = ["lintian", "--allow-root", "--fail-on", "error", site.package]
    done = subprocess.run(lintian, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Failure(f"lintian has failed:\n{done.stdout}{done.stderr}")
    # needrestart evaluates the file, and matches the keys against the names of units.
    override = """do "/etc/needrestart/conf.d/holdfast.conf"; my %all = %{$nrconf{override_rc}};
    print map { $all{$_} } grep { "holdfast-master.service" =~ $_ } keys %all"""
    expect(site.on(1, f"perl -e '{override}'"), "0")


def an_upgrade_and_signals_keep_the_tasks(site):
    pid, master = database(site), "systemctl show -P InvocationID holdfast-master"
    invocation = site.on(1, master)
    site.install(site.package, 1, AGENT)
    expect(site.on(1, master), invocation)
    site.on(AGENT, "systemctl restart holdfast-agent")
    # Only the agent stays in its unit, also if an earlier release has started the tasks.
    processes = "/sys/fs/cgroup/system.slice/holdfast-agent.service/cgroup.procs"
    until(site, AGENT, f'[ "$(cat {processes})" = $(systemctl show -P MainPID holdfast-agent) ]')
    cursor = site.on(AGENT, "journalctl --sync; journalctl -n 1 -o json | jq -j .__CURSOR")
    for command in ("restart", "kill -s HUP", "kill -s KILL"):
        site.on(AGENT, f"systemctl {command} holdfast-agent")
        expect(database(site), pid)
    journal = site.on(AGENT, f"journalctl --sync; journalctl --after-cursor '{cursor}'")
    expect([line for line in journal.splitlines() if "left-over" in line], [])


def sigusr1_stops_the_tasks_cleanly(site):
    site.on(AGENT, "systemctl kill -s USR1 holdfast-agent")
    until(site, AGENT, "! systemctl is-active holdfast-agent && ! pgrep -x postgres")
    site.on(AGENT, "systemctl start holdfast-agent")
    expect_clean_stop(site)
    # The new supervisor has never been in the unit.
    expect(site.on(AGENT, "cat /proc/$(pgrep -x hf-supervisor)/cgroup | grep ^0::"),
           "0::/holdfast-supervisors\n")


def backups_work_with_root_squash(site, masters_export, services_export):
    # Both exports belong to root, and each refusal names the command that the manual has too.
    uid = site.on(1, "id -u holdfast").strip()
    until(site, 1, f"journalctl -q -p err -u holdfast-master | grep 'chown -R {uid}'")
    done = site.try_control("holdfast backup create postgres-0 --wait 2>&1")
    if done.returncode == 0 or "chown -R nobody:" not in done.stdout:
        raise Failure(f"a denied backup has not named its remedy:\n{done.stdout}")
    prepare("chown", "-R", uid, masters_export)
    prepare("chown", "-R", "nobody:", services_export)
    site.control(f"""
    holdfast backup create postgres-0 --wait
    {SQL} 'drop table kept'
    holdfast service restore postgres-0 --yes --wait
    """)
    database(site)
    site.on(1, "systemctl restart holdfast-master")
    until(site, 1, "ls /mnt/master-backups/*.snap")
    expect("Permission denied" in refusal(site, 1, "cat /mnt/master-backups/*.snap"), True)
    keys = site.control("holdfast snapshot keys cluster.keys >&2; cat cluster.keys")
    script = """
    (umask 077; cat >/run/cluster.keys)
    for it in /mnt/master-backups/*.snap; do
      holdfast snapshot verify $it
      holdfast snapshot inspect $it
    done
    holdfast drill restore /mnt/master-backups --keys /run/cluster.keys
    """
    site.on(1, script, keys)


def the_journal_has_priorities(site):
    lines = site.on(1, "journalctl -o json -t holdfast -u holdfast-master").splitlines()
    entries = [json.loads(line) for line in lines]
    found = {(it["MESSAGE"].split()[0], it["PRIORITY"]) for it in entries}
    expect(found - {("WARN", "4")}, {("ERROR", "3"), ("INFO", "6")})


def a_key_of_root_gets_the_right_advice(site):
    key = "/etc/holdfast/master/secrets.key"
    site.on(2, f"umask 077; cat {key} >{key}.new; mv {key}.new {key}")
    until(site, 0, f"(holdfast doctor -o json || true) | grep 'chown holdfast: {key}'")
    site.on(2, f"chown holdfast: {key}")
    site.control("holdfast server wait 10.0.0.2")


def a_reboot_is_no_failure(site):
    """The agent's file has a mistake during the shutdown."""
    events = "holdfast service events postgres"
    known = len(site.control(events).splitlines())
    site.on(AGENT, "sed -i '1i isolaton = \"auto\"' /etc/holdfast/agent.toml")
    site.reboot(AGENT)
    until(site, AGENT, "systemctl is-failed holdfast-agent")
    site.on(AGENT, """
    journalctl -q -b -1 -p warning -u holdfast-tasks | grep "with 'work-dir' alone"
    journalctl -q -b -p err -u holdfast-agent | grep "unknown key 'isolaton'"
    sed -i 1d /etc/holdfast/agent.toml
    systemctl start holdfast-agent
    """)
    expect_clean_stop(site)
    new = "\n".join(site.control(events).splitlines()[known:])
    if "for a shutdown of its host" not in new or "fail" in new:
        raise Failure(f"the events do not describe a shutdown:\n{new}")


def only_mounts_for_backups_are_left_out(site):
    """Runs the generator on other files. Each row has the mount point and whether it is awaited."""
    for file, text, mount_point, is_awaited in [
        ("agent.toml", 'backup-dirs = "/mnt/b" # shared 1', "/mnt/b", False),
        ("agent.toml", 'backup_dirs = ["/a", "/mnt/b/"]', "/mnt/b/deep", False),
        ("master.toml", 'snapshot-dir = "/mnt/my-b"', "/mnt/my-b", False),
        ("master/issuer/cluster-settings.json", '  "snapshot-dir": "/mnt/b"', "/mnt/b", False),
        ("agent.toml", '# backup-dirs = "/mnt/b"', "/mnt/b", True),
        ("agent.toml", 'backup-dirs = "/mnt/b"', "/mnt/big", True),
        ("agent.toml", 'backup-dirs = "/mnt/b/part"', "/mnt/b", True),
        ("agent.toml", 'backup-dirs = "/mnt/b"\nallowed-host-paths = "/mnt/b/x"', "/mnt/b", True),
    ]:
        script = f"""
        export HOLDFAST_ETC=$(mktemp -d); cd $HOLDFAST_ETC
        install -D /dev/stdin holdfast/{file}
        echo 'server:/b {mount_point} nfs defaults 0 0' >fstab
        /usr/lib/systemd/system-generators/holdfast-generator .
        tail -1 holdfast-tasks.service.d/mounts.conf
        """
        target = "remote-fs" if is_awaited else "remote-fs-pre"
        expect((text, site.on(1, script, text + "\n")), (text, f"After={target}.target\n"))


def a_dead_backup_mount_delays_no_task(site):
    site.control("holdfast settings set --agent-flag backup-dirs=/mnt/backups,/mnt/offsite")
    site.on(AGENT, "systemctl restart holdfast-agent")
    database(site)
    site.on(AGENT, "install /dev/stdin /usr/sbin/mount.remote", MOUNT_HELPER)
    options = "remote _netdev,x-systemd.mount-timeout=infinity"
    fstab = "".join(f"{name} /mnt/{name} {options}\n" for name in ("offsite", "data"))
    site.on(AGENT, "cat >/etc/fstab; touch /run/before-reboot", fstab)
    site.try_on(AGENT, "systemctl reboot")
    is_pending = "[ $(systemctl show -P ActiveState mnt-{}.mount) = activating ]".format
    until(site, AGENT, f"[ ! -e /run/before-reboot ] && {is_pending('data')}")
    # Any other network mount may hold volumes.
    site.on(AGENT, "systemctl list-jobs | grep 'holdfast-agent.service *start *waiting'")
    site.on(AGENT, "touch /run/data")
    expect_clean_stop(site)
    site.on(AGENT, f"{is_pending('offsite')}; touch /run/offsite")


def a_purge_stops_the_tasks_and_keeps_the_host(site):
    for n, process in ((3, "master"), (AGENT, "agent")):
        site.on(n, "apt-get purge -y holdfast")
        expect(site.on(n, "pgrep -lx 'postgres|holdfast|hf-.*' || true"), "")
        expect(site.on(n, "systemctl list-units --plain --no-legend 'holdfast*'"), "")
        # The other file was an unchanged sample.
        expect(site.on(n, "cd /etc/holdfast; ls *.toml"), f"{process}.toml\n")
        site.install(site.package, n)
        site.on(n, f"systemctl enable --now holdfast-{process}")
    expect_clean_stop(site)
    site.control("holdfast server wait 10.0.0.3")


def a_master_is_restored_as_root(site):
    for n in MASTERS:
        site.on(n, "systemctl disable --now holdfast-master")
    site.on(1, """
    holdfast snapshot restore /mnt/master-backups --config /etc/holdfast/master.toml
    systemctl enable --now holdfast-master
    """)
    until(site, 0, "holdfast service list | grep postgres")


def run(site):
    with squashed(site, "master-backups/1") as masters, squashed(site, "backups") as services:
        for step, *arguments in [
            (deploy,),
            (units_are_valid,),
            (an_upgrade_and_signals_keep_the_tasks,),
            (sigusr1_stops_the_tasks_cleanly,),
            (backups_work_with_root_squash, masters, services),
            (the_journal_has_priorities,),
            (a_key_of_root_gets_the_right_advice,),
            (a_reboot_is_no_failure,),
            (only_mounts_for_backups_are_left_out,),
            (a_dead_backup_mount_delays_no_task,),
            (a_purge_stops_the_tasks_and_keeps_the_host,),
            (a_master_is_restored_as_root,),
        ]:
            step(site, *arguments)
            print(f"ok  {step.__name__}")
