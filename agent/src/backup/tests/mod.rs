//! Tests with the real restic, in which the test assigns the work. The backup and restore commands
//! need the whole program, and are tested in `tests/cluster`.
//!
//! - `captures.rs`: the methods, the freeze and the disk space
//! - `checks.rs`: probes, checks, origins and passwords
//! - `repositories.rs`: all steps, and faults of restic and its target

mod captures;
mod checks;
mod repositories;

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use agent_protocol::backup::{
    BackupReport, BackupWork, Capture, NamedVolumes, Repository, RestoreCommand, Snapshot,
    WorkKind, WorkStatus,
};
use resources::types::role::Role;
use test_support::restic::{PASSWORD, seed};
use tokio::runtime::Runtime;

use super::command::Sandbox;
use super::job::Job;
use super::{Backups, Host, Inventory};
use crate::core::event::VolumeKey;
use crate::exec::isolation::entry::Entry;
use crate::secrets::{JobInputs, SecretValues};
use crate::tests::harness::{Agent, DiskKind, Fixture, supervisor_command};

const TIMEOUT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(5);

/// An agent with the volumes `data`, `wal`, `new-data` and `new-wal` of 4 MB each.
struct Rig {
    task: RefCell<Option<Sandbox>>,
    backups: Backups,
    reports: mpsc::Receiver<BackupReport>,
    last_job: Cell<u64>,
    repository: Repository,
    runtime: Runtime,
    agent: Agent,
    fixture: Fixture,
}

impl Rig {
    fn new(kind: DiskKind, flags: &[&str]) -> Self {
        test_support::restic::require();
        let mut fixture = Fixture::new(kind);
        let work_dir = fixture.work_dir().display().to_string();
        let own = ["--backup-dirs=WORK/target", "--restic=WORK/restic"];
        fixture.flags.extend(own.iter().chain(flags).map(|flag| flag.replace("WORK", &work_dir)));
        let mut agent = fixture.start();
        let volumes = ["data", "wal", "new-data", "new-wal"].map(|id| (id, 4));
        agent.serve(&[vec![fixture.reserve(16), fixture.create(&volumes)]]);
        let runtime = Runtime::new().unwrap();
        let (backups, reports) = start(&agent, &runtime);
        let repository = Repository {
            target: format!("{work_dir}/target"),
            path: "db/db-0".to_owned(),
            password: "password".to_owned(),
            access_key: None,
            secret_key: None,
            region: None,
        };
        seed(repository.to_string().as_ref());
        let (task, last_job) = Default::default();
        let rig = Self { task, backups, reports, last_job, repository, runtime, agent, fixture };
        rig.before_restic("");
        rig.shell("echo rows >data/table; echo log >wal/log");
        rig
    }

    fn path(&self, name: &str) -> PathBuf {
        self.fixture.work_dir().join(name)
    }

    /// Runs a script beside the volumes, with `$WORK` and restic's variables set.
    fn shell(&self, script: &str) -> String {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(self.fixture.directory(""));
        command.env("WORK", self.path("")).env("RESTIC_CACHE_DIR", self.path("cache"));
        command.env("RESTIC_REPOSITORY", self.path("target/db/db-0"));
        let output = command.env("RESTIC_PASSWORD", PASSWORD).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Has the agent run a script, with restic's arguments, before each restic.
    fn before_restic(&self, script: &str) {
        let work = self.path("");
        let text = format!("#!/bin/sh\nWORK={}\n{script}\nexec restic \"$@\"", work.display());
        self.shell(&format!("cat >$WORK/restic <<'END'\n{text}\nEND\nchmod +x $WORK/restic"));
    }

    fn work(&self, kind: WorkKind) -> BackupWork {
        let (role, repository) = (Role::parse("ads").unwrap(), self.repository.clone());
        BackupWork { job: self.last_job.get(), pass: 1, role, repository, kind }
    }

    /// Starts a task on `data` and `wal`.
    fn launch(&self, script: &str) -> Entry {
        let _entered = self.runtime.enter();
        self.backups.shared.cleaned.wait();
        self.backups.assign(Vec::new(), self.inventory());
        let job = Job::new(self.work(self.capture(0)), Arc::clone(&self.backups.shared));
        let (command, volumes) = (RestoreCommand::default(), job.volumes().unwrap());
        let task = Sandbox::running(
            script,
            job.host(),
            &job.work.role,
            (&command, &JobInputs::default()),
            &volumes,
        )
        .unwrap();
        let entry = self.runtime.block_on(task.entry()).unwrap();
        self.task.replace(Some(task));
        entry
    }

    fn inventory(&self) -> Inventory {
        let mut inventory = Inventory::of(&self.agent.recovered.core);
        if let Some(task) = &*self.task.borrow() {
            let container = task.run_dir.file_name().unwrap().display().to_string();
            inventory
                .users
                .push((VolumeKey::of(&self.fixture.volume("data", 4)).unwrap(), container));
        }
        inventory
    }

    fn assign(&self, kind: WorkKind) {
        self.last_job.set(self.last_job.get() + 1);
        self.backups.assign(vec![self.work(kind)], self.inventory());
    }

    /// Waits for the end of the work, which must leave no files behind.
    fn outcome(&self) -> WorkStatus {
        let started_at = Instant::now();
        loop {
            let BackupReport { job, status, .. } = self.reports.recv_timeout(TIMEOUT).unwrap();
            let is_open = matches!(
                status,
                WorkStatus::Running | WorkStatus::Capturing | WorkStatus::Retrying(_)
            );
            if job == self.last_job.get() && !is_open {
                assert_eq!(self.agent.recovered.volumes.staged(), [] as [PathBuf; 0]);
                return status;
            }
            assert!(started_at.elapsed() < TIMEOUT, "{status:?}");
        }
    }

    fn run(&self, kind: WorkKind) -> WorkStatus {
        self.assign(kind);
        self.outcome()
    }

    #[track_caller]
    fn fails(&self, kind: WorkKind, text: &str) {
        let status = self.run(kind);
        assert!(matches!(&status, WorkStatus::Failed(error) if error.contains(text)), "{status:?}");
    }

    fn capture(&self, max_pause_ms: u64) -> WorkKind {
        WorkKind::Backup(Capture {
            has_backups: false,
            instance: "db-0".to_owned(),
            token: self.last_job.get().to_string(),
            volumes: volumes(""),
            max_pause_ms,
            command: None,
            manifest: "{}".to_owned(),
            origin: None,
        })
    }

    #[track_caller]
    fn back_up(&self) -> Snapshot {
        match self.run(self.capture(60_000)) {
            WorkStatus::Stored(snapshot) => snapshot,
            other => panic!("{other:?}"),
        }
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.backups.stop();
    }
}

fn start(agent: &Agent, runtime: &Runtime) -> (Backups, mpsc::Receiver<BackupReport>) {
    let (_entered, (sender, reports)) = (runtime.enter(), mpsc::channel());
    let secrets = [("password", PASSWORD), ("id", "test-id"), ("key", "test-key"), ("empty", "")];
    let secrets = secrets.into_iter().chain([("spaced", "\u{feff}other \n\n")]);
    let secrets =
        SecretValues(secrets.map(|(name, value)| (name.to_owned(), value.into())).collect());
    let inputs = JobInputs { secrets, ..JobInputs::default() };
    let host = Host {
        config: agent.recovered.backups.clone(),
        context: agent.recovered.launch_context.clone(),
        helper: supervisor_command(),
        secrets: Box::new(move |_| Box::pin(std::future::ready(Ok(inputs.clone())))),
        report: Box::new(move |report| drop(sender.send(report))),
    };
    (Backups::start(host).unwrap(), reports)
}

fn volumes(prefix: &str) -> NamedVolumes {
    ["data", "wal"].map(|name| (name.to_owned(), format!("{prefix}{name}").parse().unwrap())).into()
}

fn restore(snapshot: &Snapshot) -> WorkKind {
    WorkKind::Restore { snapshot: snapshot.id.clone(), volumes: volumes("new-"), command: None }
}

#[track_caller]
fn wait_until(condition: impl Fn() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        assert!(started_at.elapsed() < TIMEOUT);
        std::thread::sleep(PAUSE);
    }
}
