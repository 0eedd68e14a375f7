//! The drain and the moves on an agent's page.

use schema::{DrainState, DrainStatus};
use serde_json::Value;

use super::list::List;
use crate::actions::Action;
use crate::api::{self, Error};
use crate::context::Context;
use crate::url;
use crate::view::cell::{self, field};
use crate::view::format::{self, Json as _};
use crate::view::{Body, Notice, Section};

const MOVES_MAX: usize = 20;

static MOVES: List = List {
    columns: &[
        ("Move", "", |it| field(it, "move_id")),
        ("Instance", "", |it| field(it, "instance")),
        ("Volumes", "", |it| field(it, "volumes")),
        ("State", "", |it| cell::state(it.str("state")).note(it.str("reason"))),
        ("Target", "", |it| cell::agent_named(it.str("to"), "")),
        ("Copied", "", |it| cell::text(format::bytes(it.number("copied_bytes")))),
        ("Started", "", |it| cell::age(it, "started_at")),
    ],
    ..List::BLANK
};

/// Returns the sections on an agent's latest drain, and the actions that start or end one.
pub(super) async fn of_agent(cx: &Context, agent: &Value) -> (Vec<Section>, Vec<Action>) {
    let id = agent.str("id");
    let path = url::query("/api/v1/moves", &[("from", id)]);
    let (drain, moves) = futures::join!(latest(cx, id), cx.api.get_optional(&path));
    // A leader of an earlier release has no such jobs.
    let is_supported = !drain.as_ref().is_err_and(|error| error.status == 405);
    let mut sections = match &drain {
        Ok(Some(drain)) => vec![Section::new("Drain", Body::Notices(vec![progress(drain)]))],
        Err(error) if error.status.is_server_error() => {
            vec![Section::new("Drain", Body::error(error))]
        }
        Ok(None) | Err(_) => Vec::new(),
    };
    let (drain, moves) = (drain.ok().flatten(), moves.unwrap_or_default());
    let own = drain.as_ref().map_or(&[][..], |drain| &drain.moves);
    let is_shown =
        |job: &&Value| job["ended_at"].is_null() || own.iter().any(|id| job["move_id"] == *id);
    let moves: Vec<Value> =
        moves.elements().iter().rev().filter(is_shown).take(MOVES_MAX).cloned().collect();
    sections.extend((!moves.is_empty()).then(|| Section::new("Moves", MOVES.plain(&moves))));

    if drain.is_some_and(|it| matches!(it.state, DrainState::Moving | DrainState::Stopping)) {
        return (sections, vec![Action::CancelDrain]);
    }
    let last = if agent["activation"] == "ACTIVE" { Action::Drain } else { Action::Reactivate };
    (sections, is_supported.then_some(Action::Evacuate).into_iter().chain([last]).collect())
}

async fn latest(cx: &Context, id: &str) -> Result<Option<DrainStatus>, Error> {
    match cx.api.get_optional(&url::join("/api/v1/drains", &[id])).await {
        Err(error) if error.status == 404 => Ok(None),
        answer => serde_json::from_value(answer?).map_err(api::unreadable),
    }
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
