//! `POST /api/v1/upgrade/finish` raises the feature level to the newest that a master supports.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::response::Response;
use edge::media::Media;
use schema::{FinishUpgrade, FinishedUpgrade, build};

use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::error::ApiError;
use crate::api::request::options::{Options, RunMode};
use crate::api::request::{ApiRequest, audit_buffer, negotiate};
use crate::api::write::{admin, dry_run};
use crate::auth::{Action, Forbidden};
use crate::leader::Consistency;
use crate::state::command::CommandKind;

/// Well below the 3 s for which a client waits, so that it gets the refusal.
const CONTACT_WAIT_MAX: Duration = Duration::from_millis(500);

/// A member's release, as the leader knows it.
struct Support {
    name: String,
    /// The last level that it announced, or 0.
    level: u32,
    is_answering: bool,
}

pub(crate) async fn finish(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let principal = request.principal.as_ref();
    if !app.config.authorizer.may(principal, Action::ManageServers, None) {
        let about = "an upgrade; that needs 'manage_servers'";
        return Err(Forbidden::of(principal, "finish", about).into());
    }
    let run_mode = match negotiate::request_media(request.headers())? {
        Media::Json => Options::for_cluster(request)?.run_mode,
        Media::Protobuf => return Err(ApiError::UnsupportedMediaType),
    };
    let _: FinishUpgrade = negotiate::json_object(&request.bytes().await?)
        .map_err(|error| ApiError::bad_request(format!("Expecting {{}}: {error}")))?;
    let previous_level = app.view(request, Consistency::Linearizable).await?.state.level();
    if target_level(previous_level, &members(app)).is_err() {
        // A new leader may not have heard from everyone yet.
        drop(
            tokio::time::timeout(CONTACT_WAIT_MAX, Box::pin(app.handle.node().wait_for_voters()))
                .await,
        );
        app.view(request, Consistency::Linearizable).await?;
    }
    let target = target_level(previous_level, &members(app)).map_err(|reasons| {
        let hint = "Start these masters with the new release, or remove them, and repeat the call";
        ApiError::conflict(format!("Cannot finish the upgrade: {reasons}"), hint)
    });
    if run_mode == RunMode::DryRun {
        return dry_run::verdict(request, target.as_ref().err());
    }
    let level = target?;
    if level > previous_level {
        // The audit log does not list the command itself, which leaders also propose on their own.
        let call = format!("finish the upgrade from level {previous_level} to {level}");
        for kind in [audit_buffer::started(request, &call, None), CommandKind::RaiseLevel { level }]
        {
            if kind.required_level() <= previous_level {
                admin::propose(app, request, None, BTreeMap::new(), kind).await?;
            }
        }
        tracing::info!(previous_level, level, "finished the upgrade");
    }
    respond::json(request, &build!(FinishedUpgrade { previous_level, level }))
}

fn members(app: &App) -> Vec<Support> {
    let support = |member: raft::Member| Support {
        level: app.handle.node().level_of(member.id),
        is_answering: member.is_responsive == Some(true),
        name: format!("master {} at {}", member.id, member.advertise.unwrap_or(member.address)),
    };
    app.handle.members().into_iter().map(support).collect()
}

/// Returns the level after the upgrade, or names the members that prevent it.
fn target_level(active: u32, members: &[Support]) -> Result<u32, String> {
    let target = members.iter().map(|it| it.level).fold(active, u32::max);
    let obstacles = members.iter().filter_map(|Support { name, level, is_answering }| {
        // A silent master may have gone back since it announced its level.
        if !is_answering || *level == 0 {
            return Some(format!("{name} does not answer"));
        }
        (*level < target).then(|| format!("{name} supports feature level {level}, not {target}"))
    });
    let obstacles: Vec<String> = obstacles.collect();
    if target == active || obstacles.is_empty() { Ok(target) } else { Err(obstacles.join("; ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_member_must_answer_and_support_the_level() {
        for (active, level, is_answering, expected) in [
            (16, 17, true, Ok(17)),
            (17, 0, false, Ok(17)),
            (16, 17, false, Err("b does not answer")),
            (16, 0, true, Err("b does not answer")),
            (16, 16, true, Err("b supports feature level 16, not 17")),
            (17, 18, true, Err("a supports feature level 17, not 18")),
        ] {
            let leader = Support { name: "a".to_owned(), level: 17, is_answering: true };
            let members = [leader, Support { name: "b".to_owned(), level, is_answering }];
            assert_eq!(target_level(active, &members), expected.map_err(str::to_owned));
        }
    }
}
