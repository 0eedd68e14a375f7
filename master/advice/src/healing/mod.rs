//! Plans the steps of `holdfast heal`; see docs/operate/healing.md.
//!
//! - `machine.rs`: gathers the facts about the machine that is absent or under test
//! - `decision.rs`: decides the next step from them
//!
//! Waits run on cluster time, so a leader change in an idle cluster can restart one. No step is
//! taken until the other agents have found the new leader. A master counts as on an agent's machine
//! if their addresses have the same host name or IP address. No backup counts as proven if the last
//! probe of its target has failed.

mod decision;
mod machine;

use std::time::Duration;

use master_leader::leader::types::view::View;
use master_leader::state::command::backup::{BackupCommand, DataSource, JobAction, RestoreRequest};
use master_leader::state::command::healing::{HealCommand, Verdict, VerdictKind};
use master_leader::state::command::service::{ServiceAction, ServiceCommand};
use master_leader::state::services::Lifecycle;
use master_leader::state::{Agent, CommandKind};
use resources::types::time::Timestamp;
use schema::{HealRequest, HealStep, HealingReport, Loss, build};

use self::decision::{Decision, Rescue, decide};
pub use self::machine::Master;
use crate::facts::Facts;
use crate::steps::Adviser;

/// A longer reason is cut and not refused, so that the failure is still recorded.
const REASON_BYTES_MAX: usize = 1_000;

/// Returns the part of healing that `doctor` reports.
pub(crate) fn report(view: &View) -> HealingReport {
    let (record, text) = (view.state.healing(), |it| view.state.healing_verdict(it));
    let pause = Some(record.paused_until).filter(|it| *it > view.wall);
    let counts = view.state.recent_power_cycles(view.wall).into_iter();
    build!(HealingReport {
        repeated_cycles: counts
            .filter(|it| it.1 > 1)
            .map(|(id, it)| (id.to_string(), it))
            .collect(),
        paused_until: pause.map(|it| it.since(Timestamp::default()).as_secs_f64()),
        refused: text(VerdictKind::Refused).map(str::to_owned),
        failed: text(VerdictKind::Failed).map(str::to_owned),
        losses: record.losses.clone(),
    })
}

/// Makes a reason fit for other operators' terminals.
#[must_use]
pub fn one_line(text: &str) -> String {
    text[..text.floor_char_boundary(REASON_BYTES_MAX)].replace(char::is_control, " ")
}

/// The next step of a run.
#[derive(Debug)]
pub struct Plan<'a> {
    /// The healer's next step.
    pub step: HealStep,
    /// The agent whose machine it concerns.
    pub agent: Option<&'a Agent>,
    /// The description of the step.
    pub text: String,
    /// The command that must be committed before the healer is told.
    pub command: Option<HealCommand>,
}

/// Decides the next step. Returns `None` if the agent under test is unknown.
#[must_use]
pub fn plan<'a>(facts: &Facts<'a>, masters: &[Master], wanted: &HealRequest) -> Option<Plan<'a>> {
    let view = facts.view;
    let (state, is_test) = (&*view.state, wanted.test.is_some());
    let note = |it| (state.healing().verdict != it).then_some(HealCommand::Note(it));
    let stop = |kind, agent: Option<&'a Agent>, text: &str| {
        let (agent_id, text) = (agent.map(|it| it.id.clone()), one_line(text));
        let command = note(Some(Verdict { kind, agent_id, text: text.clone() }));
        Plan { step: step_of(kind), agent, text, command }
    };
    // Every run checks the list, so that a wrong name is found long before it is needed.
    for name in wanted.recover.keys() {
        let fault = match state.service(name).filter(|it| it.lifecycle == Lifecycle::Active) {
            None => "does not exist",
            Some(it) if it.definition.backup.is_none() => "has no `backup`",
            Some(_) => continue,
        };
        let text = format!("the service '{name}' of --recover {fault}");
        return Some(stop(VerdictKind::Refused, None, &text));
    }
    let agent = match (&wanted.test, machine::absent(view).first()) {
        (Some(id), _) => state.agents().find(|it| it.id.as_str() == id)?,
        (None, Some(&(agent, _))) => agent,
        (None, None) => {
            let text = "no agent is absent".to_owned();
            return Some(Plan { step: HealStep::Idle, agent: None, text, command: note(None) });
        }
    };
    let adviser = Adviser::new(facts, state.services());
    let machine = machine::gather(&adviser, masters, agent, wanted);
    let cycle = format!("cycle the power of {}", machine.host);
    let (step, text, command) = match decide(&machine, wanted) {
        Decision::Stop(kind, text) => {
            // A failed test is a finding although its agent is present.
            let is_lasting = is_test && kind == VerdictKind::Failed;
            return Some(stop(kind, (!is_lasting).then_some(agent), &text));
        }
        Decision::Wait(text) => (HealStep::Wait, text, note(None).filter(|_| !is_test)),
        Decision::Postpone(text) => (HealStep::Wait, text, None),
        Decision::Probe => (HealStep::Probe, format!("probe {}", machine.host), None),
        Decision::Cycle => (HealStep::Cycle, cycle, None),
        Decision::Claim => {
            let (agent_id, run) = (agent.id.clone(), wanted.run);
            let timeout = Duration::from_secs(wanted.cycle_timeout_seconds.into());
            (HealStep::Cycle, cycle, Some(HealCommand::Claim { agent_id, run, timeout, is_test }))
        }
        Decision::Rescue(chosen) => {
            let (text, command) = rescue(&adviser, agent, &chosen);
            (HealStep::Acted, text, Some(command))
        }
    };
    Some(Plan { step, agent: Some(agent), text, command })
}

const fn step_of(kind: VerdictKind) -> HealStep {
    match kind {
        VerdictKind::Skipped => HealStep::Skipped,
        VerdictKind::Refused => HealStep::Refused,
        VerdictKind::Failed => HealStep::Failed,
        VerdictKind::Passed => HealStep::Passed,
    }
}

/// Returns the description and command of a rescue. The power cycle is its confirmation.
fn rescue(adviser: &Adviser<'_>, agent: &Agent, chosen: &Rescue) -> (String, HealCommand) {
    let service = adviser.view.state.service(&chosen.service).expect("the view has advised it");
    let (instance, host) = (chosen.instance(), &agent.info.hostname);
    let (text, command) = if chosen.loses == Loss::Nothing {
        let command = ServiceCommand {
            name: chosen.service.clone(),
            authorized_role: Some(service.definition.role.clone()),
            action: ServiceAction::Replace { instance: instance.clone(), is_forced: true },
            overrides_budget: false,
        };
        (
            format!("replace {instance}, which loses no write"),
            CommandKind::Service(Box::new(command)),
        )
    } else {
        let (index, source) = (chosen.index, DataSource::Newest);
        let restore = RestoreRequest { index, source, target: None, overrides_budget: false };
        let age = schema::rounded_duration(chosen.backup_age.unwrap_or_default().as_secs_f64());
        let text = format!(
            "recover {instance}, without its writes since about {age} before {host} fell silent"
        );
        let action = JobAction::Recover { restore, is_confirmed: true };
        let (name, role) = (service.name().to_owned(), service.definition.role.clone());
        let request = adviser.view.job_request(name, role, action);
        (text, CommandKind::Backup(BackupCommand::Start(Box::new(request))))
    };
    let (agent_id, loss) =
        (agent.id.clone(), (chosen.loses != Loss::Nothing).then(|| text.clone()));
    (text, HealCommand::Rescue { agent_id, instance, loss, command: Box::new(command) })
}
