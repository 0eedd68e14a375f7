//! `/state-summary`: agents and frameworks with their resource totals and task counts by state.

use std::collections::{BTreeMap, BTreeSet};

use axum::response::Response;
use resources::types::id::{AgentId, FrameworkId};
use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

use crate::api::app::App;
use crate::api::render::read_context::ReadContext;
use crate::api::render::respond::json;
use crate::api::render::unversioned::framework::{FrameworkJson, FrameworkState};
use crate::api::render::unversioned::task::Counts;
use crate::api::render::unversioned::{Detail, Slave, lazily};
use crate::api::render::usage::Usage;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;

/// The body of `/state-summary`.
#[derive(Serialize)]
struct StateSummary<'a, S: Serialize, F: Serialize> {
    hostname: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<&'a str>,
    slaves: S,
    frameworks: F,
}

/// An agent with its counts.
#[derive(Serialize)]
struct SlaveSummary<'a> {
    #[serde(flatten)]
    slave: &'a Slave<'a>,
    #[serde(flatten)]
    counts: Counts,
    framework_ids: &'a BTreeSet<&'a FrameworkId>,
}

/// A framework with its counts.
struct FrameworkSummary<'a> {
    object: FrameworkJson<'a>,
    counts: Counts,
    slave_ids: &'a BTreeSet<&'a AgentId>,
}

impl Serialize for FrameworkSummary<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        self.object.write_summary(&mut map)?;
        for (state, count) in self.counts.iter() {
            map.serialize_entry(state, &count)?;
        }
        map.serialize_entry("slave_ids", self.slave_ids)?;
        map.end()
    }
}

/// Task counts by agent and by framework.
#[derive(Default)]
struct TaskCounts<'a> {
    agents: BTreeMap<&'a AgentId, (Counts, BTreeSet<&'a FrameworkId>)>,
    frameworks: BTreeMap<&'a FrameworkId, (Counts, BTreeSet<&'a AgentId>)>,
}

impl<'a> TaskCounts<'a> {
    fn of(context: &ReadContext<'a>) -> Self {
        let mut task_counts = Self::default();
        for framework in context.frameworks() {
            let of_framework = task_counts.frameworks.entry(&framework.id).or_default();
            let known = context.known_tasks(framework);
            for task in known.chain(context.completed_tasks(framework)) {
                let of_agent = task_counts.agents.entry(&task.agent_id).or_default();
                of_agent.0.count(task);
                of_agent.1.insert(&framework.id);
                of_framework.0.count(task);
                of_framework.1.insert(&task.agent_id);
            }
        }
        task_counts
    }
}

pub(crate) fn state_summary(
    app: &App,
    context: &ReadContext<'_>,
    request: &ApiRequest,
) -> Result<Response, ApiError> {
    let usage = Usage::of(&context.view.state);
    let task_counts = TaskCounts::of(context);
    let slaves = context.view.state.counted_agents();
    let slaves: Vec<_> = slaves.map(|agent| Slave::of(context, agent, Detail::Summaries)).collect();
    let empty_agent = (Counts::default(), BTreeSet::new());
    let empty_framework = (Counts::default(), BTreeSet::new());
    let body = StateSummary {
        hostname: &app.config.description.hostname,
        cluster: app.config.description.cluster.as_deref(),
        slaves: lazily(|| {
            slaves.iter().map(|slave| {
                let of_agent = task_counts.agents.get(slave.id());
                let (counts, framework_ids) = of_agent.unwrap_or(&empty_agent);
                SlaveSummary { slave, counts: *counts, framework_ids }
            })
        }),
        frameworks: lazily(|| {
            context.frameworks().map(|framework| {
                let of_framework = task_counts.frameworks.get(&framework.id);
                let (counts, slave_ids) = of_framework.unwrap_or(&empty_framework);
                let state = FrameworkState::Live;
                let object = FrameworkJson { context: *context, usage: &usage, framework, state };
                FrameworkSummary { object, counts: *counts, slave_ids }
            })
        }),
    };
    json(request, &body)
}
