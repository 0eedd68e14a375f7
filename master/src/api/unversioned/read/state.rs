//! `/state`: this master, the leader, the agents, and the frameworks with their tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::response::Response;
use edge::version::{self, Version};
use proto::convert::domain;
use serde::Serialize;

use super::{frameworks, slaves};
use crate::api::app::App;
use crate::api::render::read_context::{OwnedReadContext, ReadContext};
use crate::api::render::respond::{open_object, streamed};
use crate::api::render::unversioned::Detail;
use crate::api::render::{capabilities, unversioned};
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;
use crate::api::request::redirect::LeaderLocation as Leading;
use crate::leader::View;
use crate::metrics;

/// The fields of `/state` that precede the agent and framework lists.
#[derive(Serialize)]
struct Head<'a> {
    #[serde(flatten)]
    version: Version,
    id: String,
    cluster_id: Option<&'a str>,
    pid: String,
    hostname: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    domain: Option<serde_json::Value>,
    start_time: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    elected_time: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader_info: Option<LeaderInfo>,
    capabilities: &'static [&'static str],
    activated_slaves: f64,
    deactivated_slaves: f64,
    unreachable_slaves: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    flags: Option<&'a BTreeMap<String, String>>,
}

/// The leader as `/state` reports it.
#[derive(Serialize)]
struct LeaderInfo {
    id: String,
    pid: String,
    hostname: String,
    port: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    domain: Option<serde_json::Value>,
}

impl LeaderInfo {
    fn of(app: &App, view: &View) -> Option<Self> {
        let announced = view.state.leader();
        let (id, advertise) = match app.leader_watch.leader_location() {
            Leading::Local(_) => (app.config.id, app.config.advertise.to_string()),
            Leading::Remote(advertise) => (announced?.master_id, advertise),
            Leading::Unknown => return None,
        };
        let address: crate::config::Address = advertise.parse().ok()?;
        let own = (id == app.config.id).then_some(&app.config.description);
        Some(Self {
            id: unversioned::master_id(view.state.cluster_id(), id),
            pid: unversioned::master_pid(&address),
            hostname: own.map_or(&address.host, |own| &own.hostname).clone(),
            domain: own.and_then(|own| own.domain.as_ref()).map(domain::to_json),
            port: address.port(),
        })
    }
}

pub(crate) fn state(
    app: &App,
    source: &Arc<OwnedReadContext>,
    request: &ApiRequest,
) -> Result<Response, ApiError> {
    streamed(request, |body| {
        body.text(open_object(&head(app, &source.context())));
        body.text(",");
        body.append_scan(source, |source| slaves::lists(source, None, Detail::Summaries));
        body.text(",");
        body.append_scan(source, |source| frameworks::lists(&source.context(), None));
        body.text(r#","orphan_tasks":[]}"#);
    })
}

fn head<'a>(app: &'a App, context: &ReadContext<'a>) -> Head<'a> {
    let view = context.view;
    let (mut counted, mut active, mut unreachable) = (0, 0, 0);
    for agent in view.state.agents() {
        counted += usize::from(agent.is_counted());
        active += usize::from(agent.is_counted() && context.is_active(agent));
        unreachable += usize::from(agent.presence.unreachable_since().is_some());
    }
    let leader_info = LeaderInfo::of(app, view);
    Head {
        version: version::version(),
        id: unversioned::master_id(view.state.cluster_id(), app.config.id),
        cluster_id: view.state.cluster_id().map(resources::types::id::ClusterId::as_str),
        pid: unversioned::master_pid(&app.config.advertise),
        hostname: &app.config.description.hostname,
        cluster: app.config.description.cluster.as_deref(),
        domain: app.config.description.domain.as_ref().map(domain::to_json),
        start_time: unversioned::seconds(view.identity.started_at),
        elected_time: view.elected_at.map(unversioned::seconds),
        leader: leader_info.as_ref().map(|leader| leader.pid.clone()),
        leader_info,
        capabilities: capabilities::MASTER_CAPABILITIES,
        activated_slaves: metrics::number(active),
        deactivated_slaves: metrics::number(counted - active),
        unreachable_slaves: metrics::number(unreachable),
        flags: context.viewer.can_view_flags().then_some(&app.config.flags),
    }
}
