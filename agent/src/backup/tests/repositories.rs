//! All steps, and faults of restic and its target.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use agent_protocol::backup::{FoundRepository, Probe, Snapshot, WorkKind, WorkStatus};
use test_support::restic::{PASSWORD, seed};

use super::{Rig, restore, volumes, wait_until};
use crate::backup::restic::check_version;
use crate::backup::target::resolve;
use crate::exec::helper::{Tool, null};
use crate::exec::system::process;
use crate::tests::harness::{DiskKind, Mounted, supervisor_command, temp_dir};

/// Kills a process when it is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

pub(super) fn scan(rig: &mut Rig) -> Vec<FoundRepository> {
    let path = std::mem::replace(&mut rig.repository.path, "db".to_owned());
    let status = rig.run(WorkKind::Scan);
    rig.repository.path = path;
    let WorkStatus::Scanned(found) = status else { panic!("{status:?}") };
    found
}

pub(super) fn forget(snapshot: &Snapshot) -> WorkKind {
    WorkKind::Forget { snapshots: vec![snapshot.id.clone(), "0".repeat(64)] }
}

fn verify(snapshot: &Snapshot) -> WorkKind {
    WorkKind::Verify { snapshot: snapshot.id.clone(), only_structure: false, scans: false }
}

#[test]
#[ignore = "system: needs restic"]
fn a_restore_keeps_attributes_holes_and_preallocation() {
    let mut rig = Rig::new(DiskKind::Root, &[]);
    rig.shell(
        "truncate -s 8M data/sparse; ln data/table data/hard; ln -s /etc data/soft; mkfifo data/fifo
         head -c 1M /dev/zero >wal/segment; [ $(id -u) != 0 ] || chown -hR 71:72 data
         for n in $(seq 0 4 400); do echo $n | dd of=data/pages bs=4k seek=$n conv=sync; done
         touch -d @7 data/pages; chmod 2750 data; touch new-data/of-an-earlier-attempt",
    );
    drop(std::os::unix::net::UnixListener::bind(rig.fixture.directory("data").join("s")).unwrap());
    let snapshot = rig.back_up();
    assert_eq!(rig.run(restore(&snapshot)), WorkStatus::Done);
    let list = |path: &str| {
        rig.shell(&format!("find {path} ! -type s -printf '%P %M %U:%G %n %b %l\n' | sort"))
    };
    assert_eq!(list("new-data new-wal"), list("data wal"));
    assert_eq!(rig.shell("cmp data/pages new-data/pages; stat -c %Y new-data/pages"), "7");
    let plain = rig.shell("cd $WORK; restic restore latest -t out >&2; cd out; ls; cat data/table");
    assert_eq!(plain, "data\nholdfast.json\nwal\nrows");
    rig.agent.check_volumes();
    assert!(rig.agent.unavailable().is_empty());

    rig.shell("echo newer >new-data/table");
    assert_eq!(rig.run(restore(&snapshot)), WorkStatus::Done);
    assert_eq!(rig.shell("cat new-data/table"), "newer", "a repeated assignment does nothing");
}

#[test]
#[ignore = "system: needs restic"]
fn a_restore_refuses_volumes_that_are_too_small_unknown_or_in_use() {
    let rig = Rig::new(DiskKind::Root, &[]);
    rig.shell("head -c 5M /dev/zero >wal/log");
    let snapshot = rig.back_up();
    rig.fails(restore(&snapshot), "'wal': it needs at least 5 MiB, and the volume has 4 MiB");
    let into =
        |volumes| WorkKind::Restore { snapshot: snapshot.id.clone(), volumes, command: None };
    rig.fails(into([("other".into(), "new-wal".parse().unwrap())].into()), "no volume 'other'");
    rig.fails(restore(&Snapshot { id: "latest".into(), ..snapshot.clone() }), "not the id");
    rig.launch("exec sleep 600");
    rig.fails(into(volumes("")), "a task uses the volumes");
    assert_eq!(rig.shell("find data new-data new-wal -type f"), "data/table");
}

#[test]
#[ignore = "system: needs restic"]
fn a_partial_snapshot_is_no_backup_even_if_it_stays() {
    let mut rig = Rig::new(DiskKind::Root, &[]);
    let good = rig.back_up();
    let count = |rig: &Rig| rig.shell("ls $RESTIC_REPOSITORY/snapshots | wc -l");
    // This is how restic ends after an unreadable file, which root cannot be given.
    rig.before_restic(r#"[ $1 != backup ] || { restic "$@"; exit 3; }"#);
    rig.fails(rig.capture(0), "could not process every file");
    assert_eq!(count(&rig), "1");
    rig.before_restic("case $1 in backup) rm -r wal;; forget) exit 1;; esac");
    rig.fails(rig.capture(0), "file");
    rig.before_restic("");
    assert_eq!(count(&rig), "2");
    assert_eq!(scan(&mut rig)[0].snapshots, std::slice::from_ref(&good));

    rig.shell("restic backup wal");
    assert_eq!(rig.run(WorkKind::Forget { snapshots: Vec::new() }), WorkStatus::Done);
    assert_eq!(count(&rig), "2", "the good snapshot and the operator's stay");
    assert_eq!(rig.run(verify(&good)), WorkStatus::Done);
}

#[test]
#[ignore = "system: needs restic"]
fn a_damaged_pack_fails_verification_and_restore() {
    let rig = Rig::new(DiskKind::Root, &[]);
    rig.shell("head -c 200K /dev/urandom >data/table");
    let snapshot = rig.back_up();
    rig.shell(
        "pack=$(find $RESTIC_REPOSITORY/data -type f -size +100k); chmod u+w $pack
         printf damaged | dd of=$pack bs=1 seek=100000 conv=notrunc",
    );
    rig.fails(verify(&snapshot), "damaged");
    rig.fails(restore(&snapshot), "cannot restore volume 'data'");
}

#[test]
#[ignore = "system: needs restic"]
fn only_the_lock_of_a_dead_process_is_removed() {
    let mut rig = Rig::new(DiskKind::Root, &[]);
    let (old, new) = (rig.back_up(), rig.back_up());
    let mut command = Command::new("restic");
    command.args(["backup", "-q", "--no-cache", "--stdin", "-r", &rig.repository.to_string()]);
    let holder =
        Running(command.env("RESTIC_PASSWORD", PASSWORD).stdin(Stdio::piped()).spawn().unwrap());
    let locks = || fs::read_dir(rig.path("target/db/db-0/locks")).unwrap().flatten();
    wait_until(|| locks().any(|lock| lock.file_name().len() == 64));
    rig.fails(forget(&old), "is locked");
    assert_eq!(rig.run(restore(&old)), WorkStatus::Done);
    drop(holder);
    assert_eq!(rig.run(forget(&old)), WorkStatus::Done);
    assert_eq!(scan(&mut rig)[0].snapshots, [new]);
}

#[test]
#[ignore = "system: needs restic and rclone"]
fn s3_works_with_only_the_given_keys() {
    let mut rig = Rig::new(DiskKind::Root, &[]);
    seed(&rig.path("s3/bucket/some prefix/db/db-0"));
    let mut command = Command::new("rclone");
    command.args(["serve", "s3", "--config=", "--addr=127.0.0.1:0", "--auth-key=test-id,test-key"]);
    let mut server = command
        .arg(rig.path("s3"))
        .stderr(Stdio::piped())
        .spawn()
        .map(Running)
        .expect("this test needs rclone");
    let mut log = BufReader::new(server.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    let address =
        log.find_map(|it| Some(it.split_once("http://")?.1.split_once('/')?.0.to_owned()));
    rig.repository.target = format!("s3:http://{}/bucket/some prefix/", address.unwrap());
    rig.repository.access_key = Some("id".to_owned());
    // Whatever the agent does, the real restic must not run without keys.
    rig.before_restic("exit 1");
    for key in [None, Some("empty".to_owned())] {
        rig.repository.secret_key = key;
        rig.fails(rig.capture(0), "needs access_key and secret_key");
    }
    rig.repository.secret_key = Some("key".to_owned());
    rig.before_restic("env >$WORK/env");
    let snapshots = vec![rig.back_up()];
    let [path, instance, manifest] = ["db/db-0", "db-0", "{}"].map(str::to_owned);
    assert_eq!(scan(&mut rig), [FoundRepository { path, instance, manifest, snapshots }]);
    let probe = Probe { snapshots: Vec::new(), known: [].into(), writes: true };
    assert_eq!(rig.run(WorkKind::Probe(probe)), WorkStatus::Done);
    let names = rig.shell(
        "cut -d= -f1 $WORK/env | grep -iEv 'proxy|^SSL|^RESTIC|PWD|^SHLVL|^_' | sort | xargs",
    );
    assert_eq!(
        names,
        "AWS_ACCESS_KEY_ID AWS_DEFAULT_REGION AWS_SECRET_ACCESS_KEY GOMEMLIMIT HOME PATH TMPDIR TZ"
    );
    rig.repository.secret_key = Some("id".to_owned());
    rig.fails(WorkKind::Scan, "403");
}

#[test]
#[ignore = "system: needs root and restic"]
fn a_full_target_fails_the_backup() {
    let disk = Mounted::tmpfs("size=256k");
    let rig = Rig::new(DiskKind::Root, &[]);
    let disk_path = disk.path().display();
    rig.shell(&format!("cd $WORK; mv target {disk_path}; ln -s {disk_path}/target ."));
    rig.shell("head -c 1M /dev/urandom >data/table");
    rig.fails(rig.capture(0), "no space left");
}

#[test]
#[ignore = "system: needs restic"]
fn a_silent_or_failing_target_is_given_up() {
    // On a slow machine, an earlier deadline of the step may pass first.
    let rig = Rig::new(DiskKind::Root, &["--backup-timeout=500ms"]);
    for line in ["", "Stat(<config/>) returned error, retrying after 1s: connection refused"] {
        rig.before_restic(&format!("echo '{line}' >&2; exec sleep 600"));
        let status = format!("{:?}", rig.run(rig.capture(0)));
        assert!(
            status.contains("500ms") || status.contains("failing: connection refused"),
            "{status}"
        );
    }
}

#[test]
#[ignore = "system: needs restic"]
fn faults_of_the_setup_name_their_remedy() {
    let mut rig = Rig::new(DiskKind::Root, &["--backup-memory=128MB"]);
    rig.repository.password = "id".to_owned();
    rig.fails(rig.capture(0), "set the secret 'id' to the password");
    rig.before_restic("exec dd if=/dev/zero of=/dev/null bs=140M");
    rig.fails(rig.capture(0), "raise the agent's --backup-memory");
    rig.before_restic("echo restic 0.14.0 compiled with go1.19; exit");
    rig.fails(rig.capture(0), "restic 0.14.0 is too old; install restic 0.18");
    rig.shell("rm $WORK/restic");
    rig.fails(rig.capture(0), "(os error 2); install restic 0.18");
    for (version, is_usable) in
        [("0.18.0", true), ("1.0.0-dev", true), ("0.9.6", false), ("", false)]
    {
        assert_eq!(check_version(&format!("restic {version}")).is_ok(), is_usable, "{version}");
    }
}

#[test]
#[ignore = "system: needs restic"]
fn restic_ends_with_its_volume_and_with_the_agent() {
    let rig = Rig::new(DiskKind::Root, &[]);
    rig.before_restic("ln -s $$ $WORK/pid; exec sleep 600");
    rig.assign(rig.capture(0));
    wait_until(|| rig.path("pid").is_symlink());
    rig.backups.release([&rig.fixture.volume("wal", 4)].into_iter());
    assert!(!process::is_alive(rig.shell("readlink $WORK/pid").parse().unwrap()));
    assert!(matches!(rig.outcome(), WorkStatus::Failed(error) if error.contains("destroyed")));

    let (program, arguments) = ("/bin/sleep".into(), vec!["600".into()]);
    let tool = Tool { program, arguments, environment: [].into(), directory: "/".into() };
    let spawn = move || tool.spawn(&supervisor_command(), [null()?, null()?, null()?]);
    let orphan = Running(std::thread::spawn(spawn).join().unwrap().unwrap());
    wait_until(|| !process::is_alive(orphan.0.id()));
}

#[test]
fn a_directory_must_resolve_to_one_of_the_backup_dirs() {
    let folder = temp_dir();
    let path = |name: &str| folder.path().join(name);
    for name in ["ok", "ok2"] {
        fs::create_dir(path(name)).unwrap();
    }
    for (link, target) in [("ok/out", "ok2"), ("ok/dangling", "none"), ("alias", "ok")] {
        std::os::unix::fs::symlink(path(target), path(link)).unwrap();
    }
    for (target, expected) in [
        ("ok/new/db", "allowed"),
        ("alias/db", "allowed"),
        ("ok2/db", "--backup-dirs"),
        ("ok/out/db", "--backup-dirs"),
        ("ok/dangling/db", "No such file"),
        ("ok/new/../../ok2", "'..'"),
        ("unmounted/db", "create or mount it"),
    ] {
        let resolved = resolve(&path(target), &[path("ok"), path("unmounted")]);
        let text = resolved.map_or_else(|error| error.to_string(), |_| "allowed".to_owned());
        assert!(text.contains(expected), "{target}: {text}");
    }
    assert!(resolve(&path("ok"), &[]).is_err());
}
