//! Runs the checks of `holdfast doctor` on the responses that the web UI has gathered.

use serde_json::json;

use super::finding::{self, ClusterStatus, Master, Severity};
use crate::cli::output::human::translate;

pub(crate) const SHARED_WITH_UI: ui::Shared = ui::Shared { doctor: diagnose, translate };

/// Returns the findings, problems first.
fn diagnose(survey: ui::Survey) -> Vec<ui::Finding> {
    let ui::Survey { masters, members, agents, volumes } = survey;
    let masters = masters.into_iter().map(|ui::Probe { address, response, clock_ahead }| Master {
        address,
        response,
        round_trip: None,
        clock_ahead,
    });
    let agents = agents.iter().map(|agent| {
        json!({
            "id": agent["id"],
            "presence": if agent["state"] == "unregistered" { "UNREGISTERED" } else { "HERE" },
            "connected": agent["connected"],
            "discrepancy": (agent["state"] == "inconsistent").then(|| json!({})),
            "unavailable": (agent["unavailable_volumes"] != 0).then(|| json!([{}])),
        })
    });
    let agents = agents.collect();
    let cluster = ClusterStatus { masters: masters.collect(), members, agents, volumes };
    let findings = finding::all(&cluster).into_iter().map(|finding| ui::Finding {
        is_problem: finding.severity == Severity::Problem,
        message: finding.message,
        advice: finding.advice,
    });
    findings.collect()
}
