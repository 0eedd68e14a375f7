//! An operator who reads the report of `doctor`, and runs its commands. Those of a manual step are
//! in its text, between backticks.

use std::collections::BTreeSet;
use std::rc::Rc;

use agent_protocol::transfer::JobId;
use master_leader::state::command::backup::{BackupCommand, DataSource, JobAction, RestoreRequest};
use master_leader::state::command::service::ServiceAction;
use master_leader::state::command::{CommandKind, VolumeCommand};
use master_leader::state::reservations::safeguards::SafeguardAction;
use master_leader::state::reservations::volumes::CopyState;
use master_leader::state::services::borrowed::is_borrowed;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::resource::stable_id::reservation_id;
use resources::types::id::{AgentId, VolumeUid};
use schema::{Diagnostics, Loss, RemedyTopic, Step, StepKind};

use crate::agents::{directory, number};
use crate::cluster::{Cluster, role};
use crate::data::{Directory, Volume};
use crate::digest::Digest;
use crate::invariants::{Invariant, Violation};
use crate::jobs::GRACE;
use crate::world::agent;
use crate::world::backups::{KEEP_RETURNED, NEWEST};

/// Maximum number of steps that a repair may take.
const REPAIR_STEPS_MAX: usize = 24;
/// Commands that change nothing. What follows one in a text depends on its output.
const READS: [&str; 4] = ["doctor", "volume export", "volume inspect", "backup list"];

#[derive(Default)]
pub(crate) struct Advice {
    pub(crate) findings: Vec<String>,
    /// In the order of the report.
    pub(crate) commands: Vec<Advised>,
}

#[derive(Clone)]
pub(crate) struct Advised {
    /// The command line, without `holdfast`.
    pub(crate) line: String,
    loses: Loss,
    text: String,
    /// A manual step has conditions in its text, so its command may be refused.
    is_manual: bool,
}

fn commands_of(step: &Step) -> Vec<Advised> {
    let lines = match step.kind {
        StepKind::Change => Vec::from_iter(step.command.as_deref()),
        StepKind::Manual => step.text.split('`').skip(1).step_by(2).collect(),
        _ => Vec::new(),
    };
    let lines = lines.into_iter().filter_map(|it| it.strip_prefix("holdfast"));
    let lines = lines.map(|it| it[1..].to_owned());
    let changes = lines.take_while(|it| !READS.iter().any(|read| it.starts_with(read)));
    // A command without arguments is only mentioned.
    let changes = changes.filter(|it| it.split(' ').count() > 2);
    let (loses, is_manual) = (step.loses, step.kind == StepKind::Manual);
    changes.map(|line| Advised { line, loses, text: step.text.clone(), is_manual }).collect()
}

/// Parses `AGENT/ROLE/ID`.
fn parse_directory(path: &str) -> Directory {
    let (agent, rest) = path.split_once('/').unwrap();
    (number(&agent.parse().unwrap()), rest.rsplit('/').next().unwrap().to_owned())
}

impl Cluster {
    pub(crate) fn advice(&self) -> Rc<Advice> {
        Rc::clone(self.advice.get_or_init(|| {
            let (report, mut advice) = (self.world.report(), Advice::default());
            let Diagnostics { last_copies, lost_volumes, kept_copies, declared_twice, .. } =
                &report;
            let lists = [last_copies, lost_volumes, kept_copies, declared_twice];
            let all = report.remedies.iter().chain(lists).flatten();
            // The search decides when to take a backup.
            for remedy in all
                .filter(|it| !matches!(it.topic, RemedyTopic::Backup | RemedyTopic::UnprovenBackup))
            {
                advice
                    .findings
                    .push(format!("{}: {} ({})", remedy.subject, remedy.detail, remedy.steps));
                for command in remedy.steps.iter().flat_map(commands_of) {
                    if advice.commands.iter().all(|it| it.line != command.line) {
                        advice.commands.push(command);
                    }
                }
            }
            Rc::new(advice)
        }))
    }

    pub(crate) fn run_advised(&mut self, line: &str) -> Result<(), String> {
        let advice = self.advice();
        let step = advice.commands.iter().find(|it| it.line == line).ok_or("it is not advised")?;
        let before = (self.data.clone(), self.undeclared.clone());
        let result = self.run_command(step);
        if let Err(refusal) = &result {
            (self.data, self.undeclared) = before;
            if !step.is_manual {
                self.violate(Invariant::DoctorRepairs, format!("`{line}` is refused: {refusal}"));
            }
        }
        result
    }

    /// A step that warns of a loss may give up the copies that it names, or go back to older data.
    /// It allows nothing else: above all, an empty start gives up no old copy.
    fn run_command(&mut self, step: &Advised) -> Result<(), String> {
        let (line, warns) = (&step.line, step.loses != Loss::Nothing);
        let words = Vec::from_iter(line.split(' '));
        let backup = words.windows(2).find(|it| it[0] == "--backup");
        let source = backup.map(|it| DataSource::Backup(JobId(it[1].parse().unwrap())));
        let restore = RestoreRequest { source: source.unwrap_or(DataSource::Newest), ..NEWEST };
        let mut go_back = |action| {
            self.data.may_go_back.extend(Volume::BOTH.into_iter().filter(|_| warns));
            self.start_job(action)
        };
        match words[..] {
            ["service", "recover", _, "--keep", "returned", ..] => go_back(KEEP_RETURNED),
            ["service", "recover", _, "--keep", "recovered", ..] => {
                self.give_up(warns, |state| state == CopyState::Superseded);
                self.start_job(JobAction::KeepRecovered(0))
            }
            ["service", "recover", ..] => {
                go_back(JobAction::Recover { restore, is_confirmed: true })
            }
            ["service", "restore", ..] => go_back(JobAction::Restore(restore)),
            ["service", "replace", instance, ..] => {
                self.give_up(warns, |state| !state.is_given_up());
                self.data.may_be_empty.extend(Volume::BOTH.into_iter().filter(|_| warns));
                let is_forced = words.contains(&"--lost") || words.contains(&"--force");
                self.request(ServiceAction::Replace { instance: instance.to_owned(), is_forced })
            }
            ["volume", "destroy", path, "--grace", ..] => {
                let directory = parse_directory(path);
                self.data.given_up.extend(warns.then(|| directory.clone()));
                self.safeguard(&directory, SafeguardAction::Trash { grace: GRACE })
            }
            ["volume", "destroy", path, ..] => {
                self.undeclared
                    .extend(step.text.contains("out of its file").then(|| Volume::of(path)));
                self.destroy(&parse_directory(path), warns)
            }
            ["volume", "restore", path] => {
                self.data.may_go_back.extend(warns.then(|| Volume::of(path)));
                self.safeguard(&parse_directory(path), SafeguardAction::Restore)
            }
            ["volume", "forget", uid] => self.forget(uid.parse().unwrap(), warns),
            ["volume", "move", path, "--to", target] => {
                self.move_directory(parse_directory(path), number(&target.parse().unwrap()))
            }
            ["backup", "create", ..] => self.back_up(),
            ["backup", "verify", id] => {
                self.start_job(JobAction::Verify(JobId(id.parse().unwrap())))
            }
            ["backup", "cancel", id] => self
                .try_apply(CommandKind::Backup(BackupCommand::Cancel(JobId(id.parse().unwrap())))),
            ["reservation", "delete", id] => self.unreserve(id),
            ["volume-backup", "restore", ..] => self.restore_archive(Volume::of(line)),
            ["agent", "gone", id, ..] => self.mark_gone(id.parse().unwrap(), warns),
            _ => panic!("the search cannot run `holdfast {line}`; add it here"),
        }
    }

    fn give_up(&mut self, warns: bool, is_named: impl Fn(CopyState) -> bool) {
        // A service leaves a declared volume as it is.
        let own = self.copies().filter(|it| !is_borrowed(it.1));
        let named = own.filter(|it| is_named(self.state().copy_state(it.0, it.1)));
        let named = Vec::from_iter(named.map(|(agent, it)| directory(agent, it)));
        for directory in named.into_iter().filter(|_| warns) {
            // The warning covers an older copy only if the named one still had all its writes.
            if self.is_readable(&directory) {
                self.data.give_up_writes(&directory);
            }
            self.data.given_up.insert(directory);
        }
    }

    fn find(&self, (number, id): &Directory) -> Result<(AgentId, Vec<Resource>), String> {
        let known = self.state().agent(&agent(*number)).ok_or("the agent is unknown")?;
        let volume = known.total.find_volume(&role(), &id.parse().unwrap());
        Ok((known.id.clone(), vec![volume.ok_or("the volume is unknown")?.clone()]))
    }

    pub(crate) fn safeguard(
        &mut self,
        directory: &Directory,
        action: SafeguardAction,
    ) -> Result<(), String> {
        let (agent_id, volumes) = self.find(directory)?;
        self.try_apply(CommandKind::Safeguard { agent_id, volumes, action })
    }

    fn destroy(&mut self, directory: &Directory, warns: bool) -> Result<(), String> {
        let (agent_id, volumes) = self.find(directory)?;
        let is_current = self.in_use().contains(directory);
        self.operate(&agent_id, Operation::Destroy { volumes })?;
        // The old copies of a deleted volume go with it.
        if warns && is_current {
            self.data.give_up_writes(directory);
        }
        self.data.given_up.extend(warns.then(|| directory.clone()));
        Ok(())
    }

    fn unreserve(&mut self, id: &str) -> Result<(), String> {
        let found = self.state().agents().find_map(|agent| {
            let own = agent
                .total
                .iter()
                .filter(|it| reservation_id(&agent.id, &it.reservations).as_str() == id);
            let own = own.filter(|it| !it.is_persistent_volume());
            Some((agent.id.clone(), Vec::from_iter(own.cloned()))).filter(|it| !it.1.is_empty())
        });
        let (agent_id, resources) = found.ok_or("the reservation is unknown")?;
        self.operate(&agent_id, Operation::Unreserve { resources })
    }

    fn forget(&mut self, uid: VolumeUid, warns: bool) -> Result<(), String> {
        let loss = self.state().losses().find(|it| it.uid == uid).ok_or("no loss is recorded")?;
        let volume = loss.name.clone();
        self.data.may_be_empty.extend(warns.then(|| Volume::of(volume.1.as_str())));
        self.try_apply(CommandKind::Volume(VolumeCommand::ConfirmLoss { volume, uid }))
    }

    fn mark_gone(&mut self, agent_id: AgentId, warns: bool) -> Result<(), String> {
        let number = number(&agent_id);
        for id in self.machine(number).volume_ids() {
            if !warns {
                self.check_spare(&(number, id), "removed with its agent");
            }
        }
        self.try_apply(CommandKind::MarkGone { agent_id })
    }

    /// Returns the steps of an operator who starts at the top of the report, and whose lost disks
    /// and machines do not return. The report leaves an idle lost machine to the manual.
    fn repairs(&self) -> Vec<String> {
        let advice = self.advice();
        // A job is cancelled to wait for its agent.
        let advised = advice.commands.iter().filter(|it| !it.line.starts_with("backup cancel"));
        let advised = advised.map(|it| format!("doctor {}", it.line));
        let lost = self.state().agents().filter(|it| !self.is_connected(&it.id));
        let gone = lost.map(|it| format!("gone {}", number(&it.id)));
        advised.chain(gone).chain(["apply".to_owned()]).collect()
    }

    /// Repairs the cluster, which has this digest. `repairable` has the states from which that is
    /// known to work.
    pub(crate) fn follow_doctor(
        &mut self,
        mut digest: Digest,
        repairable: &mut BTreeSet<Digest>,
    ) -> Result<(), Violation> {
        let (mut visited, mut taken) = (BTreeSet::new(), Vec::new());
        let after = |taken: &[String], it: Violation| {
            it.invariant.violated(format!("after [{}], {}", taken.join("; "), it.detail))
        };
        let problem = 'repair: loop {
            if repairable.contains(&digest) {
                break None;
            }
            if !visited.insert(digest) || taken.len() == REPAIR_STEPS_MAX {
                break Some("the advice does not end".to_owned());
            }
            let mut refusal = None;
            for line in self.repairs() {
                let mut tried = self.clone();
                let outcome = tried.run(&line);
                if let Some(violation) = outcome.violation {
                    return Err(after(&[taken, vec![line]].concat(), violation));
                }
                refusal = outcome.refusal;
                let next = if outcome.is_applied { tried.digest() } else { digest };
                if next != digest {
                    (*self, digest) = (tried, next);
                    taken.push(line);
                    continue 'repair;
                }
            }
            break self.remaining_problem(refusal);
        };
        if let Some(problem) = problem {
            return Err(after(&taken, Invariant::DoctorRepairs.violated(problem)));
        }
        repairable.extend(visited);
        Ok(())
    }

    fn remaining_problem(&self, refusal_of_file: Option<String>) -> Option<String> {
        let findings = &self.advice().findings;
        let found =
            (!findings.is_empty()).then(|| format!("doctor finds {}", findings.join(" | ")));
        let refused = refusal_of_file.map(|it| format!("the file is refused: {it}"));
        let idle = (!self.is_in_service()).then(|| "no task can use both volumes".to_owned());
        found.or(refused).or(idle)
    }
}
