//! Gathers the input of the checks of `holdfast doctor`, and shows their findings.

use futures::future::join_all;
use serde_json::Value;

use crate::api::Error;
use crate::context::Context;
use crate::view::Notice;
use crate::view::format::{self, Json as _};

/// The number of unhealthy agents that the checks receive.
const AGENTS_MAX: &str = "200";
/// The longest round trip, in seconds, from which a clock's offset is estimated.
const CLOCK_ROUND_TRIP_MAX: f64 = 0.2;

/// The API's responses that the checks examine.
pub struct Survey {
    /// Each master's own status.
    pub masters: Vec<Probe>,
    /// The entries of `/api/v1/servers`.
    pub members: Vec<Value>,
    /// The unhealthy agents, as entries of `/api/v1/search/agents`.
    pub agents: Vec<Value>,
    /// The fullest volumes, as entries of `/api/v1/search/volumes`.
    pub volumes: Vec<Value>,
}

/// The result of querying one master.
pub struct Probe {
    /// Its public address.
    pub address: String,
    /// Its response, or the error.
    pub response: Result<Value, String>,
    /// Seconds by which its clock is ahead of this master's.
    pub clock_ahead: Option<f64>,
}

/// A problem or a note.
pub struct Finding {
    /// Whether an operator must act.
    pub is_problem: bool,
    /// The observation.
    pub message: String,
    /// The suggested next step.
    pub advice: String,
}

/// Reads `path` from each member.
pub(super) async fn probe_all(cx: &Context, members: &[Value], path: &str) -> Vec<Probe> {
    let probes: Vec<_> = members.iter().map(|member| probe(cx, member, path)).collect();
    join_all(probes).await
}

async fn probe(cx: &Context, member: &Value, path: &str) -> Probe {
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
    Probe { address, response, clock_ahead: time.map(|time| time - begin - round_trip / 2.0) }
}

pub(super) async fn findings(cx: &Context) -> Result<Vec<Notice>, Error> {
    let (members, agents, volumes) = futures::try_join!(
        cx.api.get("/api/v1/servers"),
        cx.search("agents", &[("healthy", "false"), ("limit", AGENTS_MAX)]),
        cx.search("volumes", &[("sort", "-used_percent"), ("limit", "20")]),
    )?;
    let findings = (cx.shared.doctor)(Survey {
        masters: probe_all(cx, members.elements(), "/api/v1/server").await,
        members: members.elements().to_vec(),
        agents: agents.list("items").to_vec(),
        volumes: volumes.list("items").to_vec(),
    });
    let mut notices: Vec<Notice> = findings.iter().map(notice).collect();
    if agents["total"] != agents.list("items").len() {
        let title = format!("{} agents need attention", format::number(agents.number("total")));
        let line = format!("The findings below cover the first {AGENTS_MAX}.");
        notices.insert(0, Notice::new("bad", &title).line(line));
    }
    Ok(notices)
}

fn notice(finding: &Finding) -> Notice {
    let (label, href) = match finding.message.split(' ').next() {
        Some("agents") => ("View agents", "/ui/agents?healthy=false"),
        Some("volumes") => ("View volumes", "/ui/volumes?sort=-used_percent"),
        _ => ("View masters", "/ui/masters"),
    };
    let tone = if finding.is_problem { "bad" } else { "warn" };
    let notice = Notice::new(tone, &format::capitalize(&finding.message));
    notice.line(format::capitalize(&finding.advice)).link(label, href)
}
