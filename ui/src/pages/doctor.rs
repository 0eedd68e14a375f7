//! Gathers the input of the checks of `holdfast doctor`, and shows their findings.

use doctor::{Finding, Kind, Master, ReadError, Severity, Source, Subject, Survey};
use futures::future::join_all;
use serde_json::Value;

use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::Notice;
use crate::view::format::{self, Json as _};

/// The longest round trip, in seconds, from which a clock's offset is estimated.
const CLOCK_ROUND_TRIP_MAX: f64 = 0.2;

impl Source for Context {
    async fn read(&self, address: Option<&str>, path: &str) -> Result<Value, ReadError> {
        let answer = match address.filter(|it| self.server["advertise"] != *it) {
            Some(address) => self.api.get_at(address, path).await,
            None => self.api.get_optional(path).await,
        };
        answer.map_err(|error| ReadError::of_status(error.status.as_u16(), error.message))
    }
}

/// Reads `path` from each member.
pub(super) async fn probe_all(cx: &Context, members: &[Value], path: &str) -> Vec<Master> {
    let probes: Vec<_> = members.iter().map(|member| probe(cx, member, path)).collect();
    join_all(probes).await
}

async fn probe(cx: &Context, member: &Value, path: &str) -> Master {
    let begin = format::now();
    let response = match member["advertise"].as_str() {
        _ if member["id"] == cx.server["id"] => cx.api.get(path).await.map_err(|it| it.message),
        // Waiting for a master that is known to be down would delay every refresh.
        Some(address) if member["answering"] != false => {
            cx.api.get_at(address, path).await.map_err(|error| error.message)
        }
        _ => Err("no contact".to_owned()),
    };
    let round_trip = format::now() - begin;
    let time = response.as_ref().ok().and_then(|server| server["time"].as_f64());
    let time = time.filter(|_| round_trip < CLOCK_ROUND_TRIP_MAX);
    let address = member.text(if member["advertise"].is_null() { "peer" } else { "advertise" });
    let clock_ahead = time.map(|time| time - begin - round_trip / 2.0);
    Master { address, response, round_trip: None, clock_ahead }
}

pub(super) async fn findings(cx: &Context) -> Result<Vec<Notice>, Error> {
    let mut survey = Survey::default();
    survey.members = cx.api.get("/api/v1/servers").await?.elements().to_vec();
    survey.masters = probe_all(cx, &survey.members, "/api/v1/server").await;
    survey.complete(cx).await;
    let mut notices: Vec<_> = doctor::examine(&survey, format::now()).iter().map(notice).collect();
    if cx.api.is_stale() {
        let notice = Notice::new("warn", "Could not check agents, volumes and services");
        notices.push(notice.line("Only the leader knows their current state."));
    }
    Ok(notices)
}

fn notice(finding: &Finding) -> Notice {
    let (label, href) = match (&finding.subject, finding.kind) {
        (_, Kind::VolumeUnavailable) => ("View volumes", "/ui/volumes?state=unavailable".into()),
        (_, Kind::AgentAbsent | Kind::AgentInconsistent) => {
            ("View agents", "/ui/agents?healthy=false".into())
        }
        (Subject::Masters, _) => ("View masters", url::page(&["masters"])),
        (Subject::Agents, _) => ("View agents", url::page(&["agents"])),
        (Subject::Agent(id), _) => ("View agent", url::page(&["agents", id])),
        (Subject::Volumes, _) => ("View volumes", "/ui/volumes?sort=-used_percent".into()),
        (Subject::Services, _) => ("View services", url::page(&["services"])),
        (Subject::Service(name), _) => ("View service", url::page(&["services", name])),
    };
    let tone = match finding.severity {
        Severity::Problem => "bad",
        Severity::Warning => "warn",
        Severity::Note => "info",
    };
    let notice = Notice::new(tone, &format::capitalize(&finding.message));
    notice.line(format::capitalize(&finding.advice)).link(label, href)
}
