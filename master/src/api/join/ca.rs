//! Rotates the certificate authorities, and issues the certificates of clients. A rotation advances
//! only on a call, and only once every host has completed the phase, so it can rest in any phase.
//! It cannot wait for an agent from `init` that has never connected, which no master knows.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use axum::response::Response;
use futures::future::join_all;
use schema::{AwaitedHost, CaStatus, CertificateChain, IssueCertificate, RotateCa, build};
use tls::join::Subject;

use super::hosts::signing_request;
use super::issuer::IssuerFiles;
use super::tokens::{CERTIFICATE_TTL, host, within};
use super::{authorize_control, body, manager, pending_masters, propose, refuse_options, refused};
use crate::api::app::App;
use crate::api::render::respond;
use crate::api::request::error::ApiError;
use crate::api::request::{ApiRequest, audit_buffer};
use crate::api::write::admin;
use crate::auth::Action;
use crate::authorities::rotation::Rotation;
use crate::authorities::{Manager, Report};
use crate::leader::{Consistency, Leadership, View};
use crate::state::agents::tokens::{RotationPhase, RotationStep, TokenCommand};

const AWAITED_MAX: usize = 100;

/// The latest step that any master has, and the hosts that lack it.
struct Progress {
    rotation: Rotation,
    recorded: RotationStep,
    awaited: Vec<AwaitedHost>,
}

pub(crate) async fn status(app: &App, request: &ApiRequest) -> Result<Response, ApiError> {
    refuse_options(request)?;
    authorize_control(app, request, Action::ManageAuthorities)?;
    survey(app, request, None, &[]).await?.respond(request)
}

pub(crate) async fn rotate(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let body: RotateCa = body(request).await?;
    authorize_control(app, request, Action::ManageAuthorities)?;
    let is_phase = |it: &&str| RotationPhase::ALL.iter().any(|phase| phase.name() == *it);
    if let Some(other) = body.phase.as_deref().filter(|it| !is_phase(it)) {
        return Err(ApiError::invalid("phase", format!("'{other}' is not a phase")));
    }
    let progress = survey(app, request, None, &body.skip_agents).await?;
    let RotationStep { generation, phase } = progress.rotation.step;
    // The caller proves that it has seen this phase's authorities, so it cannot lock itself out.
    let is_seen = body.generation == generation && body.phase.as_deref() == Some(phase.name());
    if !is_seen || !progress.awaited.is_empty() {
        return progress.respond(request);
    }
    let next = progress.rotation.next(progress.recorded, SystemTime::now()).map_err(failed)?;
    propose(app, request, TokenCommand::Rotate(next.step)).await?;
    survey(app, request, Some(next), &body.skip_agents).await?.respond(request)
}

/// Passes the latest step to all masters, and finds the hosts that have not completed it.
async fn survey(
    app: &App,
    request: &ApiRequest,
    offered: Option<Rotation>,
    skipped: &[String],
) -> Result<Progress, ApiError> {
    let manager = manager(app)?;
    let own = manager.update(offered).await.map_err(failed)?.rotation;
    // A host that joins after this read gets at least that step. Masters that are pending are
    // listed first, so that one which is added meanwhile is in at least one list.
    let view = app.view(request, Consistency::Linearizable).await?;
    let pending = pending_masters(app, &view.state);
    let members = app.handle.members();
    let reports = join_all(members.iter().map(|member| async {
        if member.id == app.config.id {
            return manager.update(None).await;
        }
        Manager::update_peer(&app.handle, member.id, own.as_ref()).await
    }))
    .await;
    // An earlier leader may have reached only some masters.
    let known = reports.iter().flatten().filter_map(|it| it.rotation.as_ref());
    let latest = known.max_by_key(|it| it.step).cloned();
    let rotation = match manager.update(latest).await.map_err(failed)?.rotation {
        Some(rotation) => rotation,
        None => manager.with_store(|it| it.current(Default::default())).await.map_err(failed)?,
    };
    let is_current =
        |it: Option<&Rotation>| it.map(|it| it.step).unwrap_or_default() == rotation.step;
    let mut awaited = Vec::new();
    for (member, report) in members.iter().zip(reports) {
        let reason = match report {
            Err(error) => format!("it does not answer, or is not converted: {error}"),
            Ok(Report { fault: Some(fault), .. }) => fault,
            Ok(it) if is_current(it.rotation.as_ref()) && is_current(own.as_ref()) => continue,
            Ok(_) => UPDATING.to_owned(),
        };
        awaited.push(entry("master", member.id, tls::host(&member.address), &reason));
    }
    if rotation.step.phase != RotationPhase::Finished {
        awaited.extend(pending.into_iter().map(|(id, token)| {
            entry("master", id, token.host.as_deref().unwrap_or_default(), &not_started(&token.id))
        }));
        awaited.extend(awaited_agents(app, &view, &rotation, skipped)?);
    }
    awaited.truncate(AWAITED_MAX);
    Ok(Progress { rotation, recorded: view.state.rotation_step(), awaited })
}

const UPDATING: &str = "it is updating its files";

fn not_started(token_id: &str) -> String {
    format!("it has joined, but does not run; start it, or run `holdfast token revoke {token_id}`")
}

fn awaited_agents(
    app: &App,
    view: &View,
    rotation: &Rotation,
    skipped: &[String],
) -> Result<Vec<AwaitedHost>, ApiError> {
    let ([wanted, _], leadership) = (rotation.wanted().map_err(failed)?, app.handle.leadership());
    let mut reports = manager(app)?.agents.lock();
    reports.retain(|_, (term, _)| leadership == Leadership::Leading { term: *term });
    let registered = view.state.agents().filter_map(|agent| {
        let reason = match reports.get(&agent.id) {
            Some((_, trust)) if wanted.is_met_by(trust) => return None,
            _ if !view.is_connected(&agent.id) => "it is not connected",
            Some(_) => "it has not confirmed its new files; if that lasts, check its host and log",
            None => "it has not reported; if that lasts, upgrade it, or let it join by token",
        };
        Some(entry("agent", &agent.id, &agent.info.hostname, reason))
    });
    let principals: BTreeSet<_> = view.state.agents().map(|it| &it.principal).collect();
    let joined = view.state.tokens().filter(|it| it.is_joined_agent());
    let unregistered = joined.filter(|it| !principals.contains(&it.principal)).map(|it| {
        entry("agent", &it.id, it.host.as_deref().unwrap_or_default(), &not_started(&it.id))
    });
    let all = registered.chain(unregistered).filter(|it| !skipped.contains(&it.id));
    Ok(all.take(AWAITED_MAX).collect())
}

fn entry(kind: &str, id: impl std::fmt::Display, host: &str, reason: &str) -> AwaitedHost {
    let [kind, host, reason] = [kind, host, reason].map(str::to_owned);
    build!(AwaitedHost { kind, id: id.to_string(), host, reason })
}

pub(super) fn failed(reason: impl std::fmt::Display) -> ApiError {
    ApiError::Internal(format!("the leader cannot use its certificate authorities: {reason}"))
}

impl Progress {
    fn respond(self, request: &ApiRequest) -> Result<Response, ApiError> {
        let Rotation { step, ports: [public, _] } = self.rotation;
        let status = build!(CaStatus {
            generation: step.generation,
            phase: step.phase.name().to_owned(),
            authorities: public.trusted,
            retired: public.retired,
            waiting_for: self.awaited,
        });
        respond::json(request, &status)
    }
}

pub(crate) async fn issue(app: &App, request: &mut ApiRequest) -> Result<Response, ApiError> {
    let body: IssueCertificate = body(request).await?;
    authorize_control(app, request, Action::ManageAuthorities)?;
    let seconds = body.ttl_seconds.unwrap_or(*CERTIFICATE_TTL.end());
    let lifetime = Duration::from_secs(within("ttl_seconds", seconds, CERTIFICATE_TTL)?);
    let (names, signing) =
        ([host(&body.host)?], signing_request(&body.signing_request, &body.host)?);
    // The certificate should outlast a rotation that is prepared.
    let rotation = manager(app)?.update(None).await.map_err(failed)?.rotation;
    let issuer = match rotation.as_ref().and_then(|it| it.ports[0].next.as_ref()) {
        Some(next) => next.issuer().map_err(failed)?,
        None => {
            let files = IssuerFiles::load(&app.config.identities).await;
            files.map_err(|refusal| refused(app, request, refusal))?.issuer
        }
    };
    let pem = issuer.certify(Subject::Other(&names, lifetime), &signing, SystemTime::now());
    let pem = pem.map_err(failed)?;
    let record = audit_buffer::started(request, &format!("issue-certificate {}", names[0]), None);
    admin::propose(app, request, None, Default::default(), record).await?;
    respond::json(request, &CertificateChain { pem })
}
