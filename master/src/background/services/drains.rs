//! The leader's steps in drains. The job itself is in `master/state/src/addons/jobs/drains.rs`.

use crate::api::App;
use crate::api::write::fresh_secret;
use crate::jobs::targets::Planner;
use crate::leader::{Request, View};
use crate::state::CommandKind;
use crate::state::command::moves::{DrainAction, MoveCommand, MoveRequest};
use crate::state::jobs::drains::{DrainPhase, DrainStep};

/// Proposes the steps of drains that are due. One that is lost or refused is due again next time.
pub(super) async fn advance(app: &App, view: &View) {
    for kind in due_steps(view) {
        tracing::info!("{kind}");
        if let Err(error) = app.handle.execute(Request::internal(kind)).await {
            tracing::debug!(?error, "a step of a drain was not applied");
        }
    }
}

fn due_steps(view: &View) -> Vec<CommandKind> {
    let planner = Planner {
        state: &view.state,
        scheme: &|id| view.transfer_scheme(id),
        features: &|id| view.features(id),
        disks: &|agent| view.disks(agent),
    };
    let moving = view.state.drains().filter(|(_, job)| job.phase == DrainPhase::Moving);
    let steps = moving.filter_map(|(agent, job)| {
        let action = match view.state.drain_step(agent, job) {
            DrainStep::AwaitMove(_) | DrainStep::AwaitHealth(_) => return None,
            DrainStep::Enter(_) => DrainAction::Advance,
            DrainStep::Move(subjects) => {
                let planned = planner.next_move(agent, job, subjects).ok()?;
                DrainAction::Move(Box::new(MoveRequest { secret: fresh_secret(), ..planned }))
            }
        };
        Some(CommandKind::Move(MoveCommand::Drain(agent.id.clone(), action)))
    });
    steps.collect()
}
