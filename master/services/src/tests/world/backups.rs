//! Secrets, backups and the jobs that read them. Each step is that of a new leader.

use agent_protocol::backup::{BackupReport, BackupWork, Method, Snapshot, WorkKind, WorkStatus};
use agent_protocol::transfer::JobId;
use master_leader::jobs::backups::{Coordinator, Output};
use master_leader::state::command::backup::{
    BackupCommand, DataSource, JobAction, JobRequest, RestoreRequest,
};
use master_leader::state::services::secrets::{Encrypted, SecretCommand, SecretId};

use super::*;

pub(crate) const NEWEST: RestoreRequest =
    RestoreRequest { index: 0, source: DataSource::Newest, target: None, overrides_budget: false };
pub(crate) const RESTORE: JobAction = JobAction::Restore(NEWEST);
pub(crate) const RECOVER: JobAction = JobAction::Recover { restore: NEWEST, is_confirmed: true };
pub(crate) const KEEP_RETURNED: JobAction =
    JobAction::KeepReturned { index: 0, overrides_budget: false };

pub(crate) fn id(role: &str, name: &str) -> SecretId {
    SecretId::new(&Role::parse(role).unwrap(), name)
}

pub(crate) fn encrypted(key: &str, value: &str) -> Encrypted {
    let fingerprint = format!("{key}{value}").into_bytes().into();
    Encrypted { key_id: key.to_owned(), fingerprint, bytes: value.as_bytes().into() }
}

/// Returns the keys of one instance with backups, with some keys of `backup` replaced.
pub(crate) fn policy(changes: &Value) -> Value {
    let mut backup = json!({"to": "/backups", "password": {"secret": "key"}});
    backup.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    json!({"instances": 1, "backup": backup})
}

pub(crate) fn cluster() -> World {
    cluster_at(master_leader::state::LEVEL)
}

pub(crate) fn cluster_at(level: u32) -> World {
    let mut world = World::at_level(level, &["", "", ""]);
    world.set_secret("data", "key", "value").unwrap();
    world
}

/// Returns a cluster with `db-0` on the first agent, and backup 1 of it.
pub(crate) fn backed_up(keys: &Value) -> World {
    let mut world = cluster();
    world.deploy(keys);
    world.back_up();
    world
}

pub(crate) fn snapshot(job: u64) -> Snapshot {
    let (id, method) = (format!("a{job}"), Method::Copy);
    Snapshot {
        id,
        captured_at_ms: job,
        method,
        pause_ms: 1,
        bytes: 1,
        added_bytes: 1,
        origin: None,
    }
}

pub(crate) fn succeed(work: &BackupWork) -> WorkStatus {
    match work.kind {
        WorkKind::Backup(_) => WorkStatus::Stored(snapshot(work.job)),
        _ => WorkStatus::Done,
    }
}

pub(crate) fn fail(_: &BackupWork) -> WorkStatus {
    WorkStatus::Failed("wrong password".to_owned())
}

pub(crate) fn damage(_: &BackupWork) -> WorkStatus {
    WorkStatus::Failed("a pack is missing".to_owned())
}

/// Deploys one instance with backups and a readiness check on three agents.
pub(crate) fn deployed(backup: &Value, changes: &Value) -> World {
    let (mut world, mut keys) = (cluster(), policy(backup));
    keys["ready"] = json!({"tcp": "main"});
    keys.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    world.deploy(&keys);
    world.events.clear();
    world
}

pub(crate) fn three_members() -> World {
    let keys = json!({
        "instances": 3, "replicated": true, "placement": {"spread": "agent"},
        "members": {"join": "join", "leave": "leave", "timeout": "24h"},
    });
    deployed(&json!({}), &keys)
}

/// Backs up each member, a second after the last, and returns the id of the first backup.
pub(crate) fn back_up_all(world: &mut World, order: [u32; 3]) -> u64 {
    let ids = order.map(|index| {
        world.start_job(JobAction::Backup(index)).unwrap();
        (0..3).for_each(|_| drop(world.work(succeed)));
        world.now = world.now + Duration::from_secs(1);
        world.listed().into_iter().max().unwrap()
    });
    world.pass_minutes(24 * 60);
    ids[0]
}

impl World {
    pub(crate) fn start_job(&mut self, action: JobAction) -> Result<(), String> {
        let away = self.disconnected.iter().map(|id| (id.clone(), Unusable::Disconnected));
        let old = self.outdated.iter().map(|id| (id.clone(), Unusable::Outdated));
        let (service, role) = ("db".to_owned(), Role::parse("data").unwrap());
        let request = JobRequest {
            service,
            role,
            action,
            unusable: away.chain(old).collect(),
            disks: self.disks.clone(),
        };
        let before = self.state.clone();
        let result = self.try_apply(CommandKind::Backup(BackupCommand::Start(Box::new(request))));
        let is_same =
            self.state.jobs().eq(before.jobs()) && self.state.agents().eq(before.agents());
        assert!(result.is_ok() || is_same, "a refusal changed the state");
        result
    }

    #[track_caller]
    pub(crate) fn refuses_job(&mut self, action: JobAction, reason: &str) {
        let error = self.start_job(action).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }

    /// Returns the features of the connected agents.
    pub(crate) fn sessions(&self) -> impl Fn(&AgentId) -> Option<Features> + use<> {
        let (disconnected, outdated) = (self.disconnected.clone(), self.outdated.clone());
        let current = if self.has_probes { Features::BUILT_IN } else { Features::BACKUPS };
        move |id| {
            let features = if outdated.contains(id) { Features::NONE } else { current };
            (!disconnected.contains(id)).then_some(features)
        }
    }

    /// Applies the proposals of one tick, and returns the work that it sends.
    pub(crate) fn tick(&mut self, leader: &mut Coordinator) -> Vec<(AgentId, BackupWork)> {
        let mut sent = Vec::new();
        for output in leader.tick(&self.state, &self.sessions(), self.now) {
            match output {
                Output::Propose(command) => self.apply(CommandKind::Backup(command)),
                Output::Send(id, all) => {
                    sent.extend(all.iter().map(|it| (id.clone(), (**it).clone())))
                }
            }
        }
        sent
    }

    /// Lets the agents answer one round of work, and describes it.
    pub(crate) fn work(&mut self, answer: impl Fn(&BackupWork) -> WorkStatus) -> Vec<String> {
        self.obey();
        self.tick(&mut Coordinator::default());
        let decoded = codec::from_chunks(codec::chunks(&self.state.snapshot())).unwrap();
        assert_eq!(decoded, self.state);
        let (mut leader, mut lines) = (Coordinator::default(), Vec::new());
        for (id, work) in self.tick(&mut leader) {
            let (job, pass, status) = (work.job, work.pass, answer(&work));
            let found_damage = status == damage(&work);
            let report = BackupReport {
                job,
                pass,
                bytes: 0,
                total_bytes: 0,
                status,
                found_damage,
                is_queued: false,
            };
            let output = leader.report(&self.state, &self.sessions(), (&id, &report), self.now);
            if let Some(Output::Propose(it)) = output {
                self.apply(CommandKind::Backup(it));
            }
            lines.push(format!("{id}: {}", work.to_string().split_once(": ").unwrap().1));
        }
        lines
    }

    pub(crate) fn back_up(&mut self) -> Vec<String> {
        self.start_job(JobAction::Backup(0)).unwrap();
        (0..3).flat_map(|_| self.work(succeed)).collect()
    }

    pub(crate) fn listed(&self) -> Vec<u64> {
        self.state.catalogs().flat_map(|it| it.backups()).map(|it| it.id.0).collect()
    }

    #[track_caller]
    pub(crate) fn expect_job(&self, id: u64, text: &str) {
        let job = self.state.find_job(JobId(id)).unwrap().to_string();
        assert!(job.contains(text), "{job}");
    }

    pub(crate) fn pass_minutes(&mut self, minutes: u64) {
        self.now = self.now + Duration::from_secs(60 * minutes);
    }
}

impl World {
    pub(crate) fn set_secret(&mut self, role: &str, name: &str, value: &str) -> Result<(), String> {
        self.change_secret(SecretCommand::Set {
            id: id(role, name),
            value: encrypted("k1", value),
            fingerprints: ["k1", "k2"].map(|key| encrypted(key, value).fingerprint).into(),
            is_text: !value.contains('\0'),
        })
    }

    pub(crate) fn change_secret(&mut self, command: SecretCommand) -> Result<(), String> {
        self.try_apply(CommandKind::Secret(Box::new(command)))
    }

    pub(crate) fn recover_and_return(&mut self) {
        self.disconnected.insert(agent(0));
        self.start_job(RECOVER).unwrap();
        self.complete_jobs();
        self.disconnected.clear();
        self.settle();
    }

    pub(crate) fn complete_jobs(&mut self) {
        for _ in 0..2 {
            self.work(succeed);
            self.settle();
        }
    }
}
