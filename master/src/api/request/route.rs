//! Maps a path to an endpoint by longest prefix, with or without `/master`, as libprocess does.
//! Exact extension routes take precedence.

use std::borrow::Cow;

use edge::files::Endpoint;
use edge::form;
use http::Method;

use crate::auth::Realm;

/// The state that machines are moved to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MachineMode {
    Down,
    Up,
}

/// An endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Route {
    Health,
    Ready,
    Version,
    Flags,
    Metrics,
    MetricsSnapshot,
    Redirect,
    Logging,
    Files(Endpoint),
    Slaves,
    State,
    StateSummary,
    Overview,
    Frameworks,
    Tasks,
    Roles,
    Operator,
    Scheduler,
    Legacy(LegacyCall),
    Teardown,
    KillTask,
    Services(ServiceRoute),
    Server,
    Servers,
    Members(MemberCall),
    Snapshot,
    Agents,
    Agent(String),
    Reconcile(String),
    AgentPrincipal(String),
    Operations,
    Operation(String),
    Transaction,
    TransactionStatus(String),
    Moves,
    Move(String),
    CancelMove(String),
    Reservations,
    Volumes,
    Purges,
    Purge(String),
    CancelPurge(String),
    Quota,
    Weights,
    MaintenanceSchedule,
    MaintenanceStatus,
    Machine(MachineMode),
    IssueTicket,
    RedeemTicket,
    Acls,
    Permission,
    Audit,
    AuditVerify,
}

/// The endpoints of services. The text is a service's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ServiceRoute {
    All,
    One(String),
    Scale(String),
    Restart(String),
    Replace(String),
}

impl ServiceRoute {
    fn resolve(segments: &[&str]) -> Option<Self> {
        Some(match *segments {
            [] => Self::All,
            [name] => Self::One(name.to_owned()),
            [name, "scale"] => Self::Scale(name.to_owned()),
            [name, "restart"] => Self::Restart(name.to_owned()),
            [name, "replace"] => Self::Replace(name.to_owned()),
            _ => return None,
        })
    }
}

/// The unversioned mutating endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LegacyCall {
    Reserve,
    Unreserve,
    CreateVolumes,
    DestroyVolumes,
}

/// The membership change endpoints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberCall {
    Add,
    Promote,
    Remove,
    Replace,
    TransferLeader,
}

/// The masters that serve a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServedBy {
    /// Every master serves it locally.
    AnyMaster,
    /// Only the leader serves it; followers redirect.
    Leader,
}

/// Matched by longest prefix.
const PREFIXES: &[(&str, Route)] = &[
    ("health", Route::Health),
    ("ready", Route::Ready),
    ("version", Route::Version),
    ("flags", Route::Flags),
    ("metrics", Route::Metrics),
    ("metrics/snapshot", Route::MetricsSnapshot),
    ("logging/toggle", Route::Logging),
    ("files/browse", Route::Files(Endpoint::Browse)),
    ("files/read", Route::Files(Endpoint::Read)),
    ("files/download", Route::Files(Endpoint::Download)),
    ("files/debug", Route::Files(Endpoint::Debug)),
    ("slaves", Route::Slaves),
    ("state", Route::State),
    ("api/v1", Route::Operator),
    ("api/v1/scheduler", Route::Scheduler),
    ("reserve", Route::Legacy(LegacyCall::Reserve)),
    ("unreserve", Route::Legacy(LegacyCall::Unreserve)),
    ("create-volumes", Route::Legacy(LegacyCall::CreateVolumes)),
    ("destroy-volumes", Route::Legacy(LegacyCall::DestroyVolumes)),
    ("state-summary", Route::StateSummary),
    ("frameworks", Route::Frameworks),
    ("tasks", Route::Tasks),
    ("roles", Route::Roles),
    ("quota", Route::Quota),
    ("weights", Route::Weights),
    ("teardown", Route::Teardown),
    ("maintenance/schedule", Route::MaintenanceSchedule),
    ("maintenance/status", Route::MaintenanceStatus),
    ("machine/down", Route::Machine(MachineMode::Down)),
    ("machine/up", Route::Machine(MachineMode::Up)),
];

/// Matched as a whole, before any prefix.
const EXACT: &[(&str, Route)] = &[
    ("redirect", Route::Redirect),
    ("api/v1/server", Route::Server),
    ("api/v1/servers", Route::Servers),
    ("api/v1/overview", Route::Overview),
    ("api/v1/servers/add", Route::Members(MemberCall::Add)),
    ("api/v1/servers/promote", Route::Members(MemberCall::Promote)),
    ("api/v1/servers/remove", Route::Members(MemberCall::Remove)),
    ("api/v1/servers/replace", Route::Members(MemberCall::Replace)),
    ("api/v1/servers/transfer-leader", Route::Members(MemberCall::TransferLeader)),
    ("api/v1/snapshot", Route::Snapshot),
    ("api/v1/agents", Route::Agents),
    ("api/v1/operations", Route::Operations),
    ("api/v1/tasks/kill", Route::KillTask),
    ("api/v1/transaction", Route::Transaction),
    ("api/v1/moves", Route::Moves),
    ("api/v1/reservations", Route::Reservations),
    ("api/v1/volumes", Route::Volumes),
    ("api/v1/purges", Route::Purges),
    ("api/v1/volume-tickets", Route::IssueTicket),
    ("api/v1/volume-tickets/redeem", Route::RedeemTicket),
    ("api/v1/acls", Route::Acls),
    ("api/v1/acls/may", Route::Permission),
    ("api/v1/audit", Route::Audit),
    ("api/v1/audit/verify", Route::AuditVerify),
];

/// Returns the endpoint for `path`, if any.
pub(crate) fn resolve(path: &str) -> Option<Route> {
    let mut segments: Vec<Cow<'_, str>> = path
        .split('/')
        .filter(|segment| !segment.is_empty())
        .map(form::decode_path)
        .collect::<Option<_>>()?;
    if segments.first().is_some_and(|first| first == "master") {
        segments.remove(0);
    }
    let segments: Vec<&str> = segments.iter().map(AsRef::as_ref).collect();
    let path = segments.join("/");
    // Compare the joined path and the segment count: an escaped slash is not a separator.
    let is_match =
        |known: &str, path: &str, count: usize| known == path && known.split('/').count() == count;
    if let Some((_, route)) = EXACT.iter().find(|(exact, _)| is_match(exact, &path, segments.len()))
    {
        return Some(route.clone());
    }
    match segments.as_slice() {
        ["api", "v1", "agents", id] => return Some(Route::Agent((*id).to_owned())),
        ["api", "v1", "services", rest @ ..] => {
            return ServiceRoute::resolve(rest).map(Route::Services);
        }
        ["api", "v1", "moves", id] => return Some(Route::Move((*id).to_owned())),
        ["api", "v1", "moves", id, "cancel"] => return Some(Route::CancelMove((*id).to_owned())),
        ["api", "v1", "operations", id] => return Some(Route::Operation((*id).to_owned())),
        ["api", "v1", "transactions", id] => {
            return Some(Route::TransactionStatus((*id).to_owned()));
        }
        ["api", "v1", "purges", id] => return Some(Route::Purge((*id).to_owned())),
        ["api", "v1", "purges", id, "cancel"] => return Some(Route::CancelPurge((*id).to_owned())),
        ["api", "v1", "agents", id, "principal"] => {
            return Some(Route::AgentPrincipal((*id).to_owned()));
        }
        ["api", "v1", "agents", id, "reconcile"] => {
            return Some(Route::Reconcile((*id).to_owned()));
        }
        _ => {}
    }
    let mut prefix = path.as_str();
    for count in (1..=segments.len()).rev() {
        if let Some((_, route)) = PREFIXES.iter().find(|(known, _)| is_match(known, prefix, count))
        {
            return Some(route.clone());
        }
        let rest = prefix.len() - segments[count - 1].len();
        prefix = &prefix[..rest.saturating_sub(1)];
    }
    None
}

impl Route {
    /// Returns the authentication realm, or `None` for open endpoints.
    pub(crate) fn realm(&self) -> Option<Realm> {
        match self {
            Self::Health | Self::Ready | Self::Version | Self::Redirect | Self::RedeemTicket => {
                None
            }
            Self::Flags
            | Self::Metrics
            | Self::MetricsSnapshot
            | Self::Files(_)
            | Self::Slaves
            | Self::State
            | Self::StateSummary
            | Self::Overview
            | Self::Frameworks
            | Self::Tasks
            | Self::Roles
            | Self::Server
            | Self::Servers
            | Self::Snapshot
            | Self::Agents
            | Self::Agent(_)
            | Self::Operations
            | Self::Operation(_)
            | Self::TransactionStatus(_)
            | Self::Reservations
            | Self::Volumes
            | Self::Audit
            | Self::AuditVerify
            | Self::MaintenanceStatus => Some(Realm::Readonly),
            Self::Operator
            | Self::Legacy(_)
            | Self::Teardown
            | Self::KillTask
            | Self::Services(_)
            | Self::Logging
            | Self::Transaction
            | Self::Moves
            | Self::Move(_)
            | Self::CancelMove(_)
            | Self::Members(_)
            | Self::Reconcile(_)
            | Self::AgentPrincipal(_)
            | Self::Quota
            | Self::Weights
            | Self::MaintenanceSchedule
            | Self::Acls
            | Self::Permission
            | Self::Purges
            | Self::Purge(_)
            | Self::CancelPurge(_)
            | Self::IssueTicket
            | Self::Machine(_) => Some(Realm::Readwrite),
            Self::Scheduler => Some(Realm::Scheduler),
        }
    }

    /// Returns which masters serve this route.
    pub(crate) fn served_by(&self) -> ServedBy {
        match self {
            Self::Health
            | Self::Ready
            | Self::Version
            | Self::Flags
            | Self::Metrics
            | Self::MetricsSnapshot
            | Self::Redirect
            | Self::AuditVerify
            | Self::Logging
            | Self::Files(_)
            | Self::Server => ServedBy::AnyMaster,
            Self::Slaves
            | Self::State
            | Self::StateSummary
            | Self::Overview
            | Self::Frameworks
            | Self::Tasks
            | Self::Roles
            | Self::Operator
            | Self::Scheduler
            | Self::Legacy(_)
            | Self::Teardown
            | Self::KillTask
            | Self::Services(_)
            | Self::Servers
            | Self::Moves
            | Self::Move(_)
            | Self::CancelMove(_)
            | Self::Members(_)
            | Self::Snapshot
            | Self::Agents
            | Self::Agent(_)
            | Self::Operations
            | Self::Operation(_)
            | Self::Transaction
            | Self::Reconcile(_)
            | Self::AgentPrincipal(_)
            | Self::TransactionStatus(_)
            | Self::Reservations
            | Self::Volumes
            | Self::Quota
            | Self::Weights
            | Self::MaintenanceSchedule
            | Self::MaintenanceStatus
            | Self::Acls
            | Self::Permission
            | Self::Audit
            | Self::Purges
            | Self::Purge(_)
            | Self::CancelPurge(_)
            | Self::IssueTicket
            | Self::RedeemTicket
            | Self::Machine(_) => ServedBy::Leader,
        }
    }

    /// Returns whether the response includes offers.
    pub(crate) const fn shows_offers(&self) -> bool {
        matches!(
            self,
            Self::Slaves | Self::State | Self::StateSummary | Self::Frameworks | Self::Roles
        )
    }

    /// Returns the allowed methods. An empty list allows all.
    pub(crate) fn methods(&self) -> &'static [Method] {
        const READ: &[Method] = &[Method::GET, Method::HEAD];
        match self {
            Self::Health
            | Self::Ready
            | Self::Version
            | Self::Flags
            | Self::Metrics
            | Self::MetricsSnapshot
            | Self::Files(_)
            | Self::Slaves
            | Self::State
            | Self::StateSummary
            | Self::Overview
            | Self::Frameworks
            | Self::Tasks
            | Self::Roles
            | Self::Server
            | Self::Servers
            | Self::Snapshot
            | Self::Agents
            | Self::Agent(_)
            | Self::Operations
            | Self::Operation(_)
            | Self::TransactionStatus(_)
            | Self::Reservations
            | Self::Volumes
            | Self::Move(_)
            | Self::Permission
            | Self::Audit
            | Self::AuditVerify
            | Self::Purge(_)
            | Self::MaintenanceStatus => READ,
            Self::Operator
            | Self::Scheduler
            | Self::Legacy(_)
            | Self::Teardown
            | Self::KillTask
            | Self::Transaction
            | Self::Reconcile(_)
            | Self::AgentPrincipal(_)
            | Self::Machine(_)
            | Self::CancelPurge(_)
            | Self::IssueTicket
            | Self::RedeemTicket
            | Self::CancelMove(_)
            | Self::Members(_) => &[Method::POST],
            Self::MaintenanceSchedule | Self::Purges => &[Method::GET, Method::HEAD, Method::POST],
            Self::Quota => &[Method::GET, Method::HEAD, Method::POST, Method::DELETE],
            Self::Services(ServiceRoute::All) => &[Method::GET, Method::HEAD, Method::POST],
            Self::Services(ServiceRoute::One(_)) => &[Method::GET, Method::HEAD, Method::DELETE],
            Self::Services(_) => &[Method::POST],
            Self::Weights => &[Method::GET, Method::HEAD, Method::PUT],
            Self::Moves => &[Method::GET, Method::HEAD, Method::POST],
            Self::Acls => &[Method::GET, Method::HEAD, Method::PUT, Method::POST],
            // Mesos accepts every method here.
            Self::Redirect | Self::Logging => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(path: &str, expected: Option<Route>) {
        assert_eq!(resolve(path), expected, "{path}");
    }

    #[test]
    fn longest_prefix_with_and_without_master() {
        for prefix in ["", "/master"] {
            let at = |path: &str| format!("{prefix}{path}");
            check(&at("/api/v1"), Some(Route::Operator));
            check(&at("/api/v1/"), Some(Route::Operator));
            check(&at("/api/v1/operator"), Some(Route::Operator));
            check(&at("/api/v1/agents"), Some(Route::Agents));
            check(&at("/api/v1/agents/"), Some(Route::Agents));
            check(&at("/api/v1/agents/x"), Some(Route::Agent("x".into())));
            check(&at("/api/v1/agents/x/reconcile"), Some(Route::Reconcile("x".into())));
            check(&at("/api/v1/agents/x/y"), Some(Route::Operator));
            check(&at("/api/v1/server"), Some(Route::Server));
            check(&at("/api/v1/servers"), Some(Route::Servers));
            check(&at("/api/v1/overview"), Some(Route::Overview));
            check(&at("/api/v1/servers/add"), Some(Route::Members(MemberCall::Add)));
            check(&at("/api/v1/operations"), Some(Route::Operations));
            check(&at("/api/v1/operations/3-7"), Some(Route::Operation("3-7".into())));
            check(&at("/api/v1/operations/a%20b"), Some(Route::Operation("a b".into())));
            check(&at("/api/v1/transaction"), Some(Route::Transaction));
            check(&at("/api/v1/transactions/3-7"), Some(Route::TransactionStatus("3-7".into())));
            check(&at("/api/v1/scheduler"), Some(Route::Scheduler));
            check(&at("/slaves"), Some(Route::Slaves));
            check(&at("//slaves/"), Some(Route::Slaves));
            check(&at("/slaves/x"), Some(Route::Slaves));
            check(&at("/state"), Some(Route::State));
            check(&at("/state-summary"), Some(Route::StateSummary));
            check(&at("/frameworks/"), Some(Route::Frameworks));
            check(&at("/teardown"), Some(Route::Teardown));
            check(&at("/metrics"), Some(Route::Metrics));
            check(&at("/metrics/snapshot"), Some(Route::MetricsSnapshot));
            check(&at("/create-volumes"), Some(Route::Legacy(LegacyCall::CreateVolumes)));
            check(&at("/redirect"), Some(Route::Redirect));
            check(&at("/logging/toggle"), Some(Route::Logging));
            check(&at("/files/read"), Some(Route::Files(Endpoint::Read)));
            check(&at("/files"), None);
            check(&at("/redirect/x"), None);
            check(&at("/api"), None);
            check(&at("/api/v2"), None);
            check(&at("/slavesx"), None);
            check(&at("/api%2Fv1"), None);
            check(&at("/api/v1%2Fagents"), None);
            check(&at("/slaves/a%2Fb"), Some(Route::Slaves));
            check(&at("/slaves%2"), None);
        }
        check("/", None);
        check("/master", None);
        check("/master/master/slaves", None);
        check("/masterx/slaves", None);
    }

    #[test]
    fn open_endpoints_need_no_credentials() {
        for path in ["/health", "/ready", "/version", "/redirect", "/master/redirect"] {
            assert_eq!(resolve(path).unwrap().realm(), None, "{path}");
        }
        assert_eq!(resolve("/slaves").unwrap().realm(), Some(Realm::Readonly));
        assert_eq!(resolve("/api/v1").unwrap().realm(), Some(Realm::Readwrite));
    }
}
