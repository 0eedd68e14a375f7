//! The scenario of lasting losses. Machines break and disks are lost around a restore of the
//! masters, and the operator follows `doctor` until it finds nothing.

use std::ops::Range;
use std::time::Duration;

use client::schema::{Action, Step};
use rand::RngExt as _;
use serde_json::json;
use tokio::time::Instant;

use super::advice::recovery;
use super::operator::RoutineOperator;
use super::{Hardware, SERVICE};
use crate::checks::Violation;

/// The number of losses in a run, and of spare machines.
pub(crate) const LOSSES_MAX: u64 = 2;
/// The time for which a step that gives up data must be advised before the operator takes it.
const PATIENCE: Duration = Duration::from_secs(1);

/// When a broken machine works again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repair {
    At(Instant),
    /// Once there is no other advice, and all instances run. So they must not depend on it.
    Last,
    Never,
}

/// The state of the scenario.
pub(super) struct Losses<'a> {
    operator: &'a mut RoutineOperator,
    count: u64,
    /// The first advised step that gives up data, and since when it has been that.
    considered: Option<(Action, Instant)>,
}

impl<'a> Losses<'a> {
    pub(super) const fn new(operator: &'a mut RoutineOperator) -> Self {
        Self { operator, count: 0, considered: None }
    }

    pub(super) async fn run(mut self) -> Result<(), Violation> {
        self.operator.pause(500..1_000).await;
        // Most instances have a backup before the first loss.
        for index in 0..self.operator.parameters.members {
            if self.operator.random.random_ratio(7, 8) {
                self.operator.back_up(index).await;
            }
        }
        self.operate(1..4).await?;
        self.maybe_lose(0.25).await?;
        let backup = self.operator.save_backup().await;
        self.operate(0..4).await?;
        self.maybe_lose(0.8).await?;
        self.operate(0..3).await?;
        if self.operator.parameters.has_restore {
            self.operator.restore_masters(backup).await?;
        }
        for _ in 0..self.operator.random.random_range(0..4) {
            self.consult().await?;
            self.operate(0..2).await?;
        }
        self.maybe_lose(if self.count == 0 { 1.0 } else { 0.25 }).await?;
        self.operator.end_faults();
        while !(self.consult().await? && self.operator.do_all_run()) {}
        self.operator.observe(|it| it.copies.check_decided())
    }

    /// Starts operations that nobody has advised, as another operator might.
    async fn operate(&mut self, count: Range<u32>) -> Result<(), Violation> {
        let operator = &mut *self.operator;
        for _ in 0..operator.random.random_range(count) {
            let index = operator.random.random_range(0..operator.parameters.members);
            let instance = format!("{SERVICE}-{index}");
            match operator.random.random_range(0..10) {
                0..3 => _ = operator.start_move(index).await?,
                3..5 => _ = operator.replace(&instance, "force=false").await?,
                5 => {
                    let path = format!("/services/{SERVICE}/restart");
                    operator.post(&path, json!({"instance": instance})).await?;
                }
                _ => operator.operate_on_backups(index).await?,
            }
            operator.pause(0..1_200).await;
        }
        Ok(())
    }

    /// Breaks a machine or its disk, and deals with that for a while.
    async fn maybe_lose(&mut self, probability: f64) -> Result<(), Violation> {
        let operator = &mut *self.operator;
        let index = operator.random.random_range(0..operator.parameters.members);
        let any = operator.random.random_range(1..=operator.shared.agents);
        let home = operator.machine_of(index).filter(|_| operator.random.random_ratio(4, 5));
        let machine = home.unwrap_or(any);
        let is_possible = self.count < LOSSES_MAX && !operator.broken.contains_key(&machine);
        if !is_possible || !operator.random.random_bool(probability) {
            return Ok(());
        }
        self.count += 1;
        let delay = Duration::from_millis(operator.random.random_range(1_000..8_000));
        let repairs = [Repair::At(Instant::now() + delay), Repair::Last, Repair::Never];
        let repair = repairs.get(operator.random.random_range(0..4)).copied();
        operator.broken.extend(repair.map(|it| (machine, it)));
        let event = if repair.is_some() { Hardware::Breaks } else { Hardware::LosesDisk };
        operator.observe(|it| it.hardware.push((machine, event)));
        operator.pause(100..400).await;
        self.act_without_advice(index).await?;
        for _ in 0..self.operator.random.random_range(0..8) {
            self.consult().await?;
        }
        Ok(())
    }

    /// May recover or replace an instance at once, if the masters have it on a broken machine.
    async fn act_without_advice(&mut self, index: u64) -> Result<(), Violation> {
        let (operator, instance) = (&mut *self.operator, format!("{SERVICE}-{index}"));
        let leader = operator.leader_view().await;
        let Some((_, home)) = leader.1.state.locate_instance(&instance) else { return Ok(()) };
        if operator.broken.keys().any(|it| operator.agents[it] == home.as_str()) {
            match operator.random.random_range(0..6) {
                0..2 => _ = operator.start_job(&leader, recovery(&instance, None)).await,
                2 => _ = operator.replace(&instance, "force=true").await?,
                _ => {}
            }
        }
        Ok(())
    }

    fn repair(&mut self, is_due: impl Fn(Repair) -> bool) {
        let due: Vec<_> = self.operator.broken.extract_if(.., |_, it| is_due(*it)).collect();
        let events = due.into_iter().map(|(machine, _)| (machine, Hardware::Returns));
        self.operator.observe(|it| it.hardware.extend(events));
    }

    /// Runs `doctor` once and follows it. Returns whether all is well.
    async fn consult(&mut self) -> Result<bool, Violation> {
        self.repair(|it| matches!(it, Repair::At(at) if at <= Instant::now()));
        self.operator.pause(200..500).await;
        let findings = self.operator.run_doctor().await;
        if self.operator.have_faults_ended() {
            self.operator.write_off_blockers(&findings);
        }
        let chosen = findings.iter().filter_map(|it| self.operator.choose(&it.steps));
        let (lossy, safe): (Vec<&Step>, Vec<&Step>) = chosen.partition(|it| it.gives_up_data);
        if lossy.is_empty() && self.operator.have_faults_ended() && self.operator.do_all_run() {
            // A machine that is about to return may make a leftover needless or usable.
            if self.operator.broken.values().all(|it| *it == Repair::Never) {
                for finding in &findings {
                    self.operator.discard_leftover(finding).await?;
                }
            }
            self.repair(|it| it == Repair::Last);
        }
        let mut has_acted = false;
        for step in &safe {
            has_acted = has_acted || self.operator.take(step).await?;
        }
        // Nothing is given up while a machine that is on has yet to connect.
        let is_starting = safe.iter().any(|it| matches!(it.action, Action::StartAgent { .. }));
        let earlier = self.considered.take();
        if let Some(step) = lossy.first().filter(|_| !is_starting) {
            let since = earlier.filter(|it| it.0 == step.action).map_or(Instant::now(), |it| it.1);
            if has_acted || since.elapsed() < PATIENCE {
                self.considered = Some((step.action.clone(), since));
            } else {
                self.operator.take(step).await?;
            }
        }
        Ok(findings.is_empty())
    }
}
