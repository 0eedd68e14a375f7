//! Cluster membership. `GET /api/v1/servers` lists the members, and `POST
//! /api/v1/servers/{add,promote,remove,replace,transfer-leader}` runs one change at a time and
//! returns the resulting members. Every call is idempotent; the `raft` crate validates the change.
//! `GET /api/v1/fitness` says which members could lead.

use std::time::Duration;

use axum::response::Response;
use edge::media::Media;
use raft::{Member, MemberChange, MembershipError, Role, Stage};
use resources::types::id::MasterId;
use schema::{
    AddMember, FitnessCause, FitnessFault, MasterStall, MemberId, MemberRole, ReplaceMember,
    TransferLeader, build,
};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::api::app::App;
use crate::api::join::promotion::address;
use crate::api::render::respond;
use crate::api::request::audit_buffer;
use crate::api::request::error::{ApiError, OPERATION_ID};
use crate::api::request::options::{Options, RunMode};
use crate::api::request::route::MemberCall;
use crate::api::request::{ApiRequest, negotiate};
use crate::api::write::{admin, dry_run, execute};
use crate::auth::Action;
use crate::leader::Leadership;
use crate::state;
use crate::state::command::{CommandKind, level};

/// How long a caller waits for a change, which continues after the timeout. A replacement may take
/// 20 seconds to catch up.
const WAIT_MAX: Duration = Duration::from_secs(25);
/// Long enough for a stage that holds the test commit to count as stalled.
const COMMIT_WAIT_MAX: Duration = Duration::from_millis(2_500);

fn entry(member: Member, leader: Option<MasterId>) -> schema::Member {
    schema::Member {
        id: member.id.0,
        role: match member.role {
            Role::Voter => MemberRole::Voter,
            Role::Learner => MemberRole::Learner,
        },
        leader: leader == Some(member.id),
        peer: member.address,
        advertise: member.advertise,
        answering: member.is_responsive,
        matched: member.matched.map(|index| index.0),
        lag: member.lag,
        round_trip_seconds: member.round_trip.map(|round_trip| round_trip.as_secs_f64()),
    }
}

/// Lists the members as this master sees them.
pub(crate) fn list(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    respond::json(request, &entries(app))
}

pub(crate) fn entries(app: &App) -> Vec<schema::Member> {
    let leader = match app.handle.leadership() {
        Leadership::Leading { .. } => Some(app.config.id),
        Leadership::Following { master_id, .. } => Some(master_id),
        Leadership::Unknown => None,
    };
    let members = app.handle.members().into_iter();
    members.map(|member| entry(member, leader)).collect()
}

/// Responds with the fitness of the members as this master sees it.
pub(crate) async fn fitness(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    let (node, mut commits) = (app.handle.node(), None);
    let is_leading = matches!(*node.leadership().borrow(), raft::Leadership::Leading { .. });
    if request.flag("commit")? && is_leading {
        commits = Some(timeout(COMMIT_WAIT_MAX, Box::pin(node.test_commit())).await == Ok(true));
    }
    app.fitness.set_local(local_faults(app).await);
    let mut fitness = app.fitness.result();
    let describe = |stage: Stage, time: Duration| {
        let (cause, message) = (stage.name().to_owned(), stage.symptom().to_owned());
        build!(MasterStall { cause, message, seconds: time.as_secs_f64() })
    };
    fitness.commits = commits;
    fitness.stall = node.progress().stalls().first().map(|it| describe(it.stage, it.duration));
    fitness.resignation = node.progress().last_resignation().map(|(it, age)| describe(it, age));
    let damaged = |damage: raft::Damage| {
        let (path, message) = (damage.path.display().to_string(), damage.reason);
        build!(schema::DamagedFile { path, message, repaired: damage.is_repaired })
    };
    fitness.damaged_files = node.damage().into_iter().map(damaged).collect();
    respond::json(request, &fitness)
}

/// Tests this master's key, disk, progress and certificates.
pub(crate) async fn local_faults(app: &App) -> Vec<FitnessFault> {
    let mut faults = Vec::from_iter(app.secret_keys().await.fault());
    let status = super::status::own_status(app);
    faults.extend(status.storage_faults());
    // Released clients know a closed set of causes, so a stall takes the nearest one.
    faults.extend(app.handle.node().progress().stalls().iter().filter_map(|stall| {
        let cause = match stall.stage {
            Stage::Apply | Stage::Loop | Stage::Port | Stage::CatchUp => FitnessCause::NoContact,
            Stage::PublicPath | Stage::LargePackets => FitnessCause::PeerPath,
            Stage::Log | Stage::Quorum => return None,
        };
        Some(FitnessFault::new(cause, stall.stage.symptom()))
    }));
    for schema::Certificate { name, expires_at, uncertified_host } in app.certificates() {
        let message = match uncertified_host {
            _ if status.time > expires_at as f64 => format!("its {name} certificate has expired"),
            Some(host) => format!("its {name} certificate is not valid for {host}"),
            None => continue,
        };
        faults.push(FitnessFault::new(FitnessCause::Certificate, message));
    }
    faults
}

/// Executes a membership change, or checks it in a dry run.
pub(crate) async fn change(
    app: &App,
    request: &mut ApiRequest,
    call: MemberCall,
) -> Result<Response, ApiError> {
    match negotiate::request_media(request.headers())? {
        Media::Json => {}
        Media::Protobuf => return Err(ApiError::UnsupportedMediaType),
    }
    let options = Options::for_cluster(request)?;
    let run_mode = options.run_mode;
    let change = decode(call, &request.bytes().await?)?;
    request.set_command(&CommandKind::ChangeMembers(change.clone()));
    if !app.config.authorizer.may(request.principal.as_ref(), Action::ManageServers, None) {
        return Err(ApiError::Forbidden("not authorized to change the members".to_owned()));
    }
    if let MemberChange::Add { peer, .. } | MemberChange::Replace { peer, .. } = &change
        && tls::canonical_host(tls::host(peer)).is_some_and(|host| app.handle.has_joined(&host))
    {
        let reason = "a joined agent has a certificate for this host; use another address";
        return Err(ApiError::invalid("peer", reason));
    }
    let outcome = match run_mode {
        RunMode::DryRun => app.handle.check_member_change(&change).await,
        RunMode::Real if app.handle.level() >= level::MEMBERS => {
            return change_via_log(app, request, options, change).await;
        }
        // Change membership without a log record. Raising the feature level needs every member,
        // including a lost one that this call may be removing.
        RunMode::Real => {
            audit_buffer::record_started(&app.handle, request, &change.to_string()).await;
            app.handle.change_members(&change).await
        }
    };
    let refusal = match outcome {
        Ok(()) => None,
        Err(MembershipError::NotLeader { .. }) => return Err(app.not_leader_error(request)),
        Err(MembershipError::NoQuorum | MembershipError::Stopped) => {
            return Err(ApiError::NoLeader);
        }
        Err(error) => Some(ApiError::Membership(error)),
    };
    match run_mode {
        RunMode::DryRun => dry_run::verdict(request, refusal.as_ref()),
        RunMode::Real => refusal.map_or_else(|| list(app, request), Err),
    }
}

/// Records a change in the log and responds when it has finished.
async fn change_via_log(
    app: &App,
    request: &ApiRequest,
    options: Options,
    change: MemberChange,
) -> Result<Response, ApiError> {
    let removes_self = change.removed_member() == Some(app.config.id);
    let kind = CommandKind::ChangeMembers(change);
    let state::Response::MemberChangeAccepted { change_id: id } =
        admin::execute_cluster(app, request, options, kind).await?
    else {
        unreachable!("a membership command replies with a change id")
    };
    let mut leadership = app.handle.leadership_changes();
    let is_following = |now: &Leadership| matches!(now, Leadership::Following { .. });
    let has_handed_over = async { leadership.wait_for(is_following).await.is_ok() };
    let outcome = tokio::select! {
        outcome = app.handle.member_outcome(id) => outcome,
        // A removed leader never learns the outcome, so redirect. The next leader treats the call
        // as a retry.
        true = has_handed_over, if removes_self => {
            return Err(app.handed_over_error(request, id.into()));
        }
        () = tokio::time::sleep(WAIT_MAX) => None,
    };
    let outcome = outcome.ok_or_else(|| ApiError::OutcomeUnknown { operation_id: Some(id.into()) });
    outcome?.map_err(ApiError::Membership)?;
    let mut response = list(app, request)?;
    execute::set_header(response.headers_mut(), OPERATION_ID, &id.to_string());
    Ok(response)
}

fn decode(call: MemberCall, body: &[u8]) -> Result<MemberChange, ApiError> {
    Ok(match call {
        MemberCall::Add => {
            let AddMember { id, peer } = parse(body, r#"{"id":4,"peer":"host:port"}"#)?;
            MemberChange::Add { id: member(id)?, peer: address(&peer)? }
        }
        MemberCall::Promote => MemberChange::Promote { id: parse_member_id(body)? },
        MemberCall::Remove => MemberChange::Remove { id: parse_member_id(body)? },
        MemberCall::Replace => {
            let example = r#"{"old":1,"new":4,"peer":"host:port"}"#;
            let ReplaceMember { old, new, peer } = parse(body, example)?;
            MemberChange::Replace { old: member(old)?, new: member(new)?, peer: address(&peer)? }
        }
        MemberCall::TransferLeader => {
            let TransferLeader { to } = parse(body, r#"{} or {"to":2}"#)?;
            MemberChange::TransferLeader { to: to.map(member).transpose()? }
        }
    })
}

fn parse_member_id(body: &[u8]) -> Result<MasterId, ApiError> {
    let MemberId { id } = parse(body, r#"{"id":4}"#)?;
    member(id)
}

fn parse<T: DeserializeOwned>(body: &[u8], example: &str) -> Result<T, ApiError> {
    negotiate::json_object(body)
        .map_err(|error| ApiError::bad_request(format!("Expecting {example}: {error}")))
}

fn member(id: u64) -> Result<MasterId, ApiError> {
    match id {
        0 => Err(ApiError::bad_request("Invalid master id 0: ids start from 1")),
        id => Ok(MasterId(id)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_refused(call: MemberCall, body: &str, expected: &str) {
        let failure = decode(call, body.as_bytes()).expect_err(body);
        assert_eq!(failure.status().as_u16(), 400, "{body}");
        let message = failure.to_body().message;
        assert!(message.contains(expected), "{body}: {message}");
    }

    #[test]
    fn decodes_valid_bodies() {
        let decoded = |call, body: &str| decode(call, body.as_bytes()).unwrap();
        let (id, peer) = (MasterId(4), "127.0.0.1:6053".to_owned());
        assert_eq!(
            decoded(MemberCall::Add, r#"{"id":4,"peer":"127.0.0.1:6053"}"#),
            MemberChange::Add { id, peer: peer.clone() }
        );
        assert_eq!(decoded(MemberCall::Promote, r#"{"id":4}"#), MemberChange::Promote { id });
        assert_eq!(decoded(MemberCall::Remove, r#"{"id":4}"#), MemberChange::Remove { id });
        assert_eq!(
            decoded(MemberCall::Replace, r#"{"old":1,"new":4,"peer":"127.0.0.1:6053"}"#),
            MemberChange::Replace { old: MasterId(1), new: id, peer }
        );
        for (body, to) in [("{}", None), (r#"{"to":4}"#, Some(id))] {
            let expected = MemberChange::TransferLeader { to };
            assert_eq!(decoded(MemberCall::TransferLeader, body), expected);
        }
    }

    #[test]
    fn rejects_invalid_bodies() {
        check_refused(MemberCall::Add, "", r#"Expecting {"id":4,"peer":"host:port"}"#);
        check_refused(MemberCall::Add, r#"{"id":4}"#, "missing field `peer`");
        check_refused(MemberCall::Add, r#"{"id":0,"peer":"a:1"}"#, "from 1");
        check_refused(MemberCall::Add, r#"{"id":-1,"peer":"a:1"}"#, "invalid value");
        check_refused(MemberCall::Add, r#"{"id":4,"peer":"a"}"#, "host:port");
        check_refused(MemberCall::Add, r#"{"id":4,"peer":"0.0.0.0:1"}"#, "reach it");
        check_refused(MemberCall::Remove, r#"{"id":4,"force":true}"#, "unknown field `force`");
        check_refused(MemberCall::TransferLeader, " [2]", "expected an object");
        check_refused(MemberCall::TransferLeader, "7", "Expecting {}");
    }
}
