//! The drain and the moves on an agent's page.

use schema::{Agent, AgentActivation, DrainState, DrainStatus, MoveStatus, routes};

use super::list::List;
use crate::actions::Action;
use crate::context::Context;
use crate::view::cell::{self, field};
use crate::view::format::{self, Text as _};
use crate::view::{Body, Notice, Section};

const MOVES_MAX: usize = 20;

static MOVES: List<MoveStatus> = List {
    columns: &[
        ("Move", "", |it| field(&it.move_id)),
        ("Instance", "", |it| field(&it.instance)),
        ("Volumes", "", |it| field(&it.volumes)),
        ("State", "", |it| cell::state(it.state.as_str()).note(it.reason.text())),
        ("Target", "", |it| cell::agent(&it.to, &"")),
        ("Copied", "", |it| cell::text(format::bytes(it.copied_bytes as f64))),
        ("Started", "", |it| cell::age(it.started_at)),
    ],
    ..List::BLANK
};

/// Returns the sections on an agent's latest drain, and the actions that start or end one.
pub(super) async fn of_agent(cx: &Context, agent: &Agent) -> (Vec<Section>, Vec<Action>) {
    let (drain, moves) = futures::join!(
        cx.api.optional::<DrainStatus>(routes::get_drain(&agent.id).into()),
        cx.api
            .optional::<Vec<MoveStatus>>(routes::list_moves().query([("from", &*agent.id)]).into()),
    );
    // A leader of an earlier release has no such jobs.
    let is_supported = !drain.as_ref().is_err_and(|error| error.status == 405);
    let mut sections = match &drain {
        Ok(drain) => vec![Section::new("Drain", Body::Notices(vec![progress(drain)]))],
        Err(error) if error.status.is_server_error() => {
            vec![Section::new("Drain", Body::error(error))]
        }
        Err(_) => Vec::new(),
    };
    let (drain, moves) = (drain.ok(), moves.unwrap_or_default());
    let own = drain.as_ref().map_or(&[][..], |drain| &drain.moves);
    let is_shown = |job: &MoveStatus| job.ended_at.is_none() || own.contains(&job.move_id);
    let moves: Vec<_> = moves.into_iter().rev().filter(is_shown).take(MOVES_MAX).collect();
    sections.extend((!moves.is_empty()).then(|| Section::new("Moves", MOVES.plain(&moves))));

    if drain.is_some_and(|it| matches!(it.state, DrainState::Moving | DrainState::Stopping)) {
        return (sections, vec![Action::CancelDrain]);
    }
    let last = if agent.activation == AgentActivation::Active {
        Action::Drain
    } else {
        Action::Reactivate
    };
    (sections, is_supported.then_some(Action::Evacuate).into_iter().chain([last]).collect())
}

fn progress(drain: &DrainStatus) -> Notice {
    let (tone, title) = match drain.state {
        DrainState::Moving | DrainState::Stopping if drain.blocked => {
            ("warn", "The drain is blocked")
        }
        DrainState::Moving => ("info", "Instances are moving to other agents"),
        DrainState::Stopping => ("info", "The remaining tasks are stopping"),
        DrainState::Finished => ("good", "The drain has finished"),
        DrainState::Cancelled => ("info", "The drain was cancelled"),
        DrainState::Failed => ("bad", "The drain has failed"),
    };
    let remaining = Some(drain.remaining.join(", ")).filter(|names| !names.is_empty());
    let lines = [
        drain.reason.clone(),
        remaining.map(|names| format!("Still on this agent: {names}")),
        Some(format!("Started at {}", format::utc(drain.started_at))),
    ];
    lines.into_iter().flatten().fold(Notice::new(tone, title), Notice::line)
}
