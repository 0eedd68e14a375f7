//! Causes one incident in the database's life, overlaps it with routine operations, and follows
//! `doctor` until all is well. Some steps run late, and all that give something up run again.

use std::ops::Range;
use std::time::Duration;

use client::schema::{Action, Step, StepKind};
use master::state::{Activation, State};
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use serde_json::json;
use tokio::time::Instant;

use super::Database;
use crate::checks::Violation;
use crate::checks::moves::machine_number;
use crate::routine::losses::Repair;
use crate::routine::operator::RoutineOperator;
use crate::routine::{Hardware, SERVICE};

/// The smallest number of members. With fewer, the budget would allow the loss of the majority.
const SIZE: u64 = 3;
/// The number of times that `doctor` offers no command before a machine is repaired.
const PATIENCE: u32 = 2;

/// The state of the scenario.
pub(in crate::routine) struct Administrator<'a> {
    operator: &'a mut RoutineOperator,
    /// The machine whose agent alone is down.
    silent: Option<u64>,
    /// The steps to run later, whatever `doctor` says by then.
    postponed: Vec<Step>,
}

impl<'a> Administrator<'a> {
    pub(in crate::routine) const fn new(operator: &'a mut RoutineOperator) -> Self {
        Self { operator, silent: None, postponed: Vec::new() }
    }

    fn database<T>(&self, access: impl FnOnce(&mut Database) -> T) -> T {
        self.operator.observe(|it| access(it.database.as_mut().unwrap()))
    }

    fn count(&self, name: &str) {
        self.operator.observe(|it| it.coverage.count(name));
    }

    fn size(&self) -> u64 {
        self.operator.definition["instances"].as_u64().unwrap()
    }

    pub(in crate::routine) async fn run(mut self) -> Result<(), Violation> {
        self.define();
        self.operator.apply().await?;
        self.await_members().await;
        // Some backups fail, and the loss of all members needs one of each.
        while !(0..self.size()).all(|index| self.database(|it| it.snapshots.has_any(index))) {
            self.back_up(0..self.size()).await;
        }
        match self.operator.random.random_range(0..9) {
            0..4 => self.lose_one().await?,
            4..7 => self.lose_several().await?,
            7 => self.operate(5..10).await?,
            _ => self.replace_after_bad_backups().await?,
        }
        self.operator.end_faults();
        self.converge().await?;
        for step in std::mem::take(&mut self.postponed) {
            self.take_late(&step).await?;
        }
        if !self.is_whole() {
            self.converge().await?;
        }
        Ok(())
    }

    pub(in crate::routine) fn define(&mut self) {
        let has_primary_check = self.database(|it| it.has_primary_check);
        let file = &mut self.operator.definition;
        file["ready"] = file.as_object_mut().unwrap().remove("health").unwrap();
        file["members"] = json!({"join": "join", "leave": "leave", "timeout": "1s"});
        file["replicated"] = json!(true);
        file["min_ready"] = json!("200ms");
        file["backup"]["keep"] = json!({"last": 1});
        // Scheduled backups would take most of the CPU time.
        file["backup"].as_object_mut().unwrap().remove("every");
        if has_primary_check {
            file["primary"] = json!({"command": "is-primary"});
        }
    }

    /// Returns whether the database's voters are the service's instances, and all of them work.
    pub(in crate::routine) fn is_whole(&self) -> bool {
        self.database(|it| {
            it.members.keys().copied().eq(0..self.size())
                && it.voting().count() == it.members.len()
                && it.processes.values().all(|it| it.ready_since.is_some())
                && it.works()
        })
    }

    async fn await_members(&mut self) {
        while !self.is_whole() {
            self.operator.pause(50..100).await;
        }
        self.operator.pause(150..250).await;
    }

    /// Waits until the absent machines count as lost, so that `doctor` has a command for them.
    async fn await_timeouts(&mut self) {
        self.operator.pause(100..200).await;
        while self.operator.is_timeout_running().await {
            self.operator.pause(200..400).await;
        }
    }

    async fn back_up(&mut self, indexes: impl Iterator<Item = u64>) {
        for index in indexes {
            self.operator.back_up(index).await;
        }
        while self.operator.leader_view().await.1.state.running_jobs().next().is_some() {
            self.operator.pause(100..200).await;
        }
    }

    /// Starts operations that nobody has advised. None of them is forced.
    async fn operate(&mut self, count: Range<u32>) -> Result<(), Violation> {
        for _ in 0..self.operator.random.random_range(count) {
            let (size, operator) = (self.size(), &mut *self.operator);
            let index = operator.random.random_range(0..size);
            let instance = json!({"instance": format!("{SERVICE}-{index}")});
            match operator.random.random_range(0..9) {
                0..2 => operator.drain(index).await?,
                2 => operator.start_move(index).await?,
                3 => {
                    operator.definition["env"] = json!({"RELEASE": index.to_string()});
                    operator.apply().await?
                }
                4..6 => operator.post(&format!("/services/{SERVICE}/restart"), instance).await?,
                6 => self.replace_working(index).await?,
                _ => operator.scale(SIZE + u64::from(size == SIZE)).await?,
            };
            self.operator.pause(0..400).await;
        }
        Ok(())
    }

    /// Replaces a member, unless that would be a decision about the data of a broken database.
    async fn replace_working(&mut self, index: u64) -> Result<bool, Violation> {
        let instance = json!({"instance": format!("{SERVICE}-{index}")});
        let path = format!("/services/{SERVICE}/replace");
        Ok(self.database(|it| it.works()) && self.operator.post(&path, instance).await?)
    }

    fn lose(&mut self, index: u64, event: Hardware, may_return: bool) {
        let operator = &mut *self.operator;
        let machine = operator.machine_of(index).filter(|it| !operator.broken.contains_key(it));
        let Some(machine) = machine else { return };
        let soon = Instant::now() + Duration::from_millis(operator.random.random_range(500..4_000));
        let repair = *[Repair::At(soon), Repair::Last].choose(&mut operator.random).unwrap();
        if event != Hardware::LosesDisk {
            operator.broken.insert(machine, if may_return { repair } else { Repair::Never });
        }
        if event == Hardware::LosesAgent {
            self.silent = Some(machine);
        }
        operator.observe(|it| it.hardware.push((machine, event)));
    }

    async fn lose_one(&mut self) -> Result<(), Violation> {
        let (size, random) = (self.size(), &mut self.operator.random);
        // Often it is the member that a scale-down removes.
        let (index, lagging) = (random.random_range(0..size * 2), random.random_range(0..size));
        let (event, may_return) = match random.random_range(0..6) {
            0 => (Hardware::LosesDisk, true),
            1 => (Hardware::LosesAgent, true),
            roll => (Hardware::Breaks, roll < 4),
        };
        self.database(|it| it.lagging = Some(lagging));
        // A member without a disk never returns, so a second outage would last too.
        if may_return && event != Hardware::LosesDisk {
            self.operate(0..3).await?;
        }
        self.lose(index.min(size - 1), event, may_return);
        self.operator.pause(300..600).await;
        self.operate(0..3).await?;
        if self.operator.random.random_bool(0.5) {
            self.await_timeouts().await;
            self.consult().await?;
            self.operate(0..3).await?;
        }
        Ok(())
    }

    /// Loses two or all members, so that a survivor may lack the newest writes.
    async fn lose_several(&mut self) -> Result<(), Violation> {
        let mut indexes = Vec::from_iter(0..self.size());
        indexes.shuffle(&mut self.operator.random);
        self.database(|it| it.lagging = indexes.last().copied());
        self.operator.pause(100..300).await;
        self.lose(indexes[0], Hardware::Breaks, true);
        match self.operator.random.random_range(0..4) {
            0 => self.lose(indexes[1], Hardware::LosesAgent, true),
            1 => self.lose(indexes[1], Hardware::Breaks, true),
            2 => {
                // The second loss interrupts the repair of the first.
                self.await_timeouts().await;
                self.consult().await?;
                self.operator.pause(0..200).await;
                let index = indexes[self.operator.random.random_range(0..2)];
                self.lose(index, Hardware::Breaks, true);
            }
            _ => {
                // The machines without a disk have room for the recovery.
                indexes[1..].iter().for_each(|it| self.lose(*it, Hardware::LosesDisk, true));
                self.operator.broken.values_mut().for_each(|it| *it = Repair::Never);
                return Ok(());
            }
        }
        self.operator.pause(300..600).await;
        self.operate(0..3).await
    }

    /// Replaces a member after unhealthy or unreadable backups, and backs up its successor.
    async fn replace_after_bad_backups(&mut self) -> Result<(), Violation> {
        self.await_members().await;
        let size = self.size();
        let index = self.operator.random.random_range(0..size);
        let is_corrupt = self.operator.random.random_ratio(2, 3);
        let machine = self.operator.machine_of(index);
        let voter = |it: &mut Database| {
            it.disks.iter().find(|(directory, _)| Some(directory.0) == machine).unwrap().1.voter
        };
        self.database(|it| {
            if is_corrupt {
                (it.corrupt, it.changed_at) = (voter(it), it.now);
            } else {
                it.snapshots.unmounted = machine;
            }
        });
        self.operator.pause(200..300).await;
        for _ in 0..self.operator.random.random_range(1..3) {
            self.back_up(index..=index).await;
        }
        while !self.replace_working(index).await? {
            self.operator.pause(200..400).await;
        }
        while self.is_whole() {
            self.operator.pause(50..100).await;
        }
        self.database(|it| it.snapshots.mount());
        self.await_members().await;
        // Retention keeps the last complete round, so the old one is at risk only after a new one.
        self.operator.back_up(index).await;
        self.back_up((0..size).filter(|it| *it != index)).await;
        self.back_up(index..=index).await;
        self.count("backups after a replacement");
        Ok(())
    }

    async fn converge(&mut self) -> Result<(), Violation> {
        if self.database(|it| it.works()) {
            self.operator.scale(SIZE).await?;
        }
        let mut idle = 0;
        loop {
            let progress = self.consult().await?;
            if progress == Progress::AllIsWell && self.is_whole() {
                return Ok(());
            }
            let is_early = self.operator.is_timeout_running().await;
            idle = if progress == Progress::Acted || is_early { 0 } else { idle + 1 };
            if idle >= PATIENCE {
                self.repair(|it| it != Repair::Never);
            }
            // A finished drain is no fault, so no advice ends it.
            let view = self.operator.leader_view().await.1;
            self.operator.reactivate_all(&view.state).await?;
            self.remove_dead(&view.state).await?;
        }
    }

    /// Removes the dead machines that `doctor` leaves to the operator: one whose drain never ends,
    /// and one with the only copy of a member that was scaled away.
    async fn remove_dead(&mut self, state: &State) -> Result<(), Violation> {
        for agent in state.agents() {
            let is_unadvised = matches!(agent.activation, Activation::Draining(_))
                || self.is_whole() && !state.only_copies(agent).is_empty();
            let repair = self.operator.broken.get(&machine_number(&agent.info.hostname));
            let step = Action::MarkGone { agent: agent.id.to_string() }.step("remove it");
            if is_unadvised && repair == Some(&Repair::Never) && self.harm(&step).is_none() {
                self.operator.follow(&step).await?;
            }
        }
        Ok(())
    }

    /// Repairs one machine.
    fn repair(&mut self, is_due: impl Fn(Repair) -> bool) {
        let due = self.operator.broken.extract_if(.., |_, it| is_due(*it)).next();
        let Some((machine, _)) = due else { return };
        let is_on = self.silent.take_if(|it| *it == machine).is_some();
        let event = if is_on { Hardware::RegainsAgent } else { Hardware::Returns };
        self.operator.observe(|it| it.hardware.push((machine, event)));
    }

    /// Runs `doctor` once, checks all its steps, and takes one for each finding.
    async fn consult(&mut self) -> Result<Progress, Violation> {
        self.repair(|it| matches!(it, Repair::At(at) if at <= Instant::now()));
        self.operator.pause(400..900).await;
        if let Some(step) = self.postponed.choose(&mut self.operator.random).cloned() {
            self.take_late(&step).await?;
        }
        let asked_at = self.database(|it| it.now);
        let findings = self.operator.run_doctor().await;
        self.operator.trace(&self.database(|it| it.describe()));
        for step in findings.iter().flat_map(|it| it.steps.iter()) {
            let harm = self.harm(step).filter(|_| self.database(|it| it.was_known_at(asked_at)));
            harm.map_or(Ok(()), |it| Err(format!("the advice is {it}")))?;
        }
        if self.database(|it| !it.works() && it.was_known_at(asked_at)) {
            self.count("advice without a quorum");
        }
        let chosen = findings.iter().filter_map(|it| self.operator.choose(&it.steps));
        let mut steps: Vec<&Step> = chosen.filter(|it| it.kind == StepKind::Change).collect();
        steps.dedup();
        let mut progress = if findings.is_empty() { Progress::AllIsWell } else { Progress::Waits };
        for step in steps {
            if step.gives_up_data && !self.postponed.contains(step) {
                self.postponed.push(step.clone());
                if self.operator.random.random_ratio(1, 4) {
                    continue;
                }
            }
            if self.take(step).await? {
                progress = Progress::Acted;
            }
        }
        Ok(progress)
    }

    fn harm(&self, step: &Step) -> Option<Violation> {
        self.database(|it| it.harm(step, self.operator.machine_in(step)))
    }

    async fn take_late(&mut self, step: &Step) -> Result<(), Violation> {
        // The command of a job would wait for an agent that the leader has never seen.
        let is_job = !matches!(step.action, Action::Replace { .. } | Action::MarkGone { .. });
        if is_job && !self.operator.have_all_registered().await {
            return Ok(());
        }
        // Nobody switches a machine off on the strength of old advice.
        if self.silent.is_none_or(|it| Some(it) != self.operator.machine_in(step)) {
            let is_accepted = self.take(step).await?;
            self.count(if is_accepted { "late steps accepted" } else { "late steps refused" });
        }
        Ok(())
    }

    /// Takes a step, which the leader must refuse if it would do harm by now.
    async fn take(&mut self, step: &Step) -> Result<bool, Violation> {
        let machine = self.operator.machine_in(step);
        if matches!(step.action, Action::Replace { .. } | Action::Recover { .. }) {
            if let Some(machine) = self.silent.take_if(|it| Some(*it) == machine) {
                self.operator.observe(|it| it.hardware.push((machine, Hardware::Breaks)));
                self.count("machines switched off");
                self.operator.pause(20..50).await;
            }
            // The step confirms that an absent machine is off, which must be true.
            let view = self.operator.leader_view().await.1;
            let mut absent = view.state.agents().filter(|it| !view.is_connected(&it.id));
            if absent.any(|it| Some(it.id.as_str()) == step.agent.as_deref())
                && machine.is_some_and(|it| !self.operator.broken.contains_key(&it))
            {
                return Ok(false);
            }
        }
        let (harm, sent_at) = (self.harm(step), self.database(|it| it.now));
        if matches!(step.action, Action::Recover { .. } | Action::Restore { .. }) {
            self.database(|it| it.may_go_back |= harm.is_none());
        }
        let is_accepted = self.operator.follow(step).await?;
        match harm.filter(|_| is_accepted && self.database(|it| it.was_known_at(sent_at))) {
            Some(harm) => Err(format!("the leader has accepted {harm}")),
            None => Ok(is_accepted),
        }
    }
}

/// The result of one run of `doctor`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    AllIsWell,
    Acted,
    Waits,
}
