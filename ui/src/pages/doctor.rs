//! Gathers the input of the checks of `holdfast doctor`, and shows their findings.

use client::Request;
use doctor::{Finding, Kind, Master, ProbeError, ReadError, Severity, Source, Subject, Survey};
use futures::future::join_all;
use schema::mesos::Raw;
use schema::routes::{self, Endpoint};
use schema::{Member, Server};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api::Error;
use crate::context::Context;
use crate::url;
use crate::view::Notice;
use crate::view::format;

/// The longest round trip, in seconds, from which a clock's offset is estimated.
const CLOCK_ROUND_TRIP_MAX: f64 = 0.2;

impl Source for Context {
    async fn read(&self, address: Option<&str>, path: &str) -> Result<Value, ReadError> {
        let answer = match address.filter(|it| self.server.iter().all(|own| own.advertise != *it)) {
            Some(address) => self.api.at(address, path).await,
            None => self.api.optional(Request::get(path)).await,
        };
        answer.map_err(|error| ReadError::of_status(error.status.as_u16(), error.message))
    }
}

/// Reads a route that each master serves itself.
pub(super) async fn ask<T: DeserializeOwned>(
    cx: &Context,
    member: &Member,
    route: Endpoint<T>,
) -> Result<T, String> {
    let answer = match address_of(cx, member)? {
        Some(address) => cx.api.at(address, &route.path).await,
        None => cx.api.get(route).await,
    };
    answer.map_err(|error| error.message)
}

/// Returns the address at which to ask a member, or `None` for this master.
fn address_of<'a>(cx: &Context, member: &'a Member) -> Result<Option<&'a str>, String> {
    match &member.advertise {
        _ if cx.server.iter().any(|own| own.id == member.id) => Ok(None),
        // Waiting for a master that is known to be down would delay every refresh. Without a leader
        // it is asked anyway, because it may have one, or may only be untrusted.
        Some(address) if member.answering != Some(false) || cx.api.is_stale() => Ok(Some(address)),
        _ => Err("no contact".to_owned()),
    }
}

async fn probe(cx: &Context, member: &Member) -> Master {
    let begin = format::now();
    let response = match address_of(cx, member) {
        Ok(Some(address)) => cx.api.probe(address).await,
        Ok(None) => {
            let own = cx.api.get(routes::get_server().returning::<Raw<Server>>()).await;
            own.map_err(|error| ProbeError::Silent(error.message))
        }
        Err(reason) => Err(ProbeError::Silent(reason)),
    };
    let round_trip = format::now() - begin;
    let time =
        response.as_ref().ok().map(|it| it.time).filter(|_| round_trip < CLOCK_ROUND_TRIP_MAX);
    let address = member.advertise.as_ref().unwrap_or(&member.peer).clone();
    let clock_ahead = time.map(|time| time - begin - round_trip / 2.0);
    Master { address, response, round_trip: None, clock_ahead }
}

pub(super) async fn findings(cx: &Context) -> Result<Vec<Notice>, Error> {
    let mut survey = Survey::default();
    survey.members = cx.api.get(routes::list_servers()).await?;
    survey.masters = join_all(survey.members.iter().map(|member| probe(cx, member))).await;
    survey.complete(cx).await;
    let mut findings = doctor::examine(&survey, format::now());
    findings.sort_by_key(|it| (it.severity, !matches!(it.subject, Subject::Service(_))));
    // A service that crashes is also down or degraded, which is one cause and so one notice.
    let is_effect = |it: &Finding, cause: &Finding| {
        matches!(it.kind, Kind::ServiceDown | Kind::ServiceNotReady)
            && cause.kind == Kind::CrashLoop
            && it.subject == cause.subject
    };
    let mut notices = Vec::new();
    for finding in findings.iter().filter(|it| !findings.iter().any(|other| is_effect(other, it))) {
        let causes = findings.iter().filter(|it| is_effect(finding, it));
        let lines = causes.clone().map(|it| format::capitalize(&it.message));
        let notice = lines.fold(notice(finding), Notice::line);
        let steps = causes.chain([finding]).flat_map(|it| it.steps.iter().cloned());
        notices.push(Notice { steps: steps.collect::<Vec<_>>().into(), ..notice });
    }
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
        (Subject::Framework(id), _) => ("View framework", url::page(&["frameworks", id])),
        (Subject::Services, _) => ("View services", url::page(&["services"])),
        (Subject::Service(name), _) => ("View service", url::page(&["services", name])),
    };
    unlinked(finding).link(label, href)
}

pub(super) fn unlinked(finding: &Finding) -> Notice {
    let tone = match finding.severity {
        Severity::Problem => "bad",
        Severity::Warning => "warn",
        Severity::Note => "info",
    };
    let notice = Notice::new(tone, &format::capitalize(&finding.message));
    Notice { steps: finding.steps.clone(), ..notice }
}
