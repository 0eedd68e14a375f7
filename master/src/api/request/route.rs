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
    OpenApi,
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
    Diagnostics,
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
    Restore,
    Agents,
    Agent(String),
    Reconcile(String),
    AgentPrincipal(String),
    Operations,
    Operation(String),
    Transaction,
    TransactionStatus(String),
    Drains,
    Drain(String),
    Moves,
    Move(String),
    CancelMove(String),
    Reservations,
    Search(String),
    Elections,
    Certificates,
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
    ("api/v1/openapi.json", Route::OpenApi),
    ("api/v1/services", Route::Services(ServiceRoute::All)),
    ("api/v1/server", Route::Server),
    ("api/v1/servers", Route::Servers),
    ("api/v1/overview", Route::Overview),
    ("api/v1/servers/add", Route::Members(MemberCall::Add)),
    ("api/v1/servers/promote", Route::Members(MemberCall::Promote)),
    ("api/v1/servers/remove", Route::Members(MemberCall::Remove)),
    ("api/v1/servers/replace", Route::Members(MemberCall::Replace)),
    ("api/v1/servers/transfer-leader", Route::Members(MemberCall::TransferLeader)),
    ("api/v1/elections", Route::Elections),
    ("api/v1/certificates", Route::Certificates),
    ("api/v1/diagnostics", Route::Diagnostics),
    ("api/v1/snapshot", Route::Snapshot),
    ("api/v1/restore", Route::Restore),
    ("api/v1/agents", Route::Agents),
    ("api/v1/operations", Route::Operations),
    ("api/v1/tasks/kill", Route::KillTask),
    ("api/v1/transaction", Route::Transaction),
    ("api/v1/drains", Route::Drains),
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

/// Builds a route from the id in its path.
type RouteOf = fn(String) -> Route;

/// The segments before and after the id in `api/v1/<collection>/<id>/…`.
const WITH_ID: &[(&str, &[&str], RouteOf)] = &[
    ("agents", &[], Route::Agent),
    ("agents", &["principal"], Route::AgentPrincipal),
    ("agents", &["reconcile"], Route::Reconcile),
    ("drains", &[], Route::Drain),
    ("moves", &[], Route::Move),
    ("moves", &["cancel"], Route::CancelMove),
    ("operations", &[], Route::Operation),
    ("purges", &[], Route::Purge),
    ("purges", &["cancel"], Route::CancelPurge),
    ("search", &[], Route::Search),
    ("services", &[], |name| Route::Services(ServiceRoute::One(name))),
    ("services", &["scale"], |name| Route::Services(ServiceRoute::Scale(name))),
    ("services", &["restart"], |name| Route::Services(ServiceRoute::Restart(name))),
    ("services", &["replace"], |name| Route::Services(ServiceRoute::Replace(name))),
    ("transactions", &[], Route::TransactionStatus),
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
    if let ["api", "v1", collection, id, rest @ ..] = segments.as_slice() {
        let found =
            WITH_ID.iter().find(|(before, after, _)| before == collection && *after == rest);
        if found.is_some() || *collection == "services" {
            return found.map(|(_, _, route)| route((*id).to_owned()));
        }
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
            Self::Health
            | Self::OpenApi
            | Self::Ready
            | Self::Version
            | Self::Redirect
            | Self::RedeemTicket => None,
            Self::Flags
            | Self::Metrics
            | Self::MetricsSnapshot
            | Self::Files(_)
            | Self::Slaves
            | Self::State
            | Self::StateSummary
            | Self::Overview
            | Self::Diagnostics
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
            | Self::Search(_)
            | Self::Volumes
            | Self::Audit
            | Self::AuditVerify
            | Self::Elections
            | Self::Certificates
            | Self::MaintenanceStatus => Some(Realm::Readonly),
            Self::Operator
            | Self::Legacy(_)
            | Self::Teardown
            | Self::KillTask
            | Self::Services(_)
            | Self::Logging
            | Self::Transaction
            | Self::Drains
            | Self::Drain(_)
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
            | Self::Restore
            | Self::Machine(_) => Some(Realm::Readwrite),
            Self::Scheduler => Some(Realm::Scheduler),
        }
    }

    /// Returns which masters serve this route.
    pub(crate) fn served_by(&self) -> ServedBy {
        match self {
            Self::Health
            | Self::OpenApi
            | Self::Ready
            | Self::Version
            | Self::Flags
            | Self::Metrics
            | Self::MetricsSnapshot
            | Self::Redirect
            | Self::AuditVerify
            | Self::Elections
            | Self::Certificates
            | Self::Logging
            | Self::Files(_)
            | Self::Server => ServedBy::AnyMaster,
            Self::Slaves
            | Self::State
            | Self::StateSummary
            | Self::Overview
            | Self::Diagnostics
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
            | Self::Drains
            | Self::Drain(_)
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
            | Self::Search(_)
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
            | Self::Restore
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
            | Self::OpenApi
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
            | Self::Diagnostics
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
            | Self::Search(_)
            | Self::Volumes
            | Self::Move(_)
            | Self::Permission
            | Self::Audit
            | Self::AuditVerify
            | Self::Elections
            | Self::Certificates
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
            Self::Restore => &[Method::GET, Method::HEAD, Method::POST],
            Self::Quota => &[Method::GET, Method::HEAD, Method::POST, Method::DELETE],
            Self::Services(ServiceRoute::All) => &[Method::GET, Method::HEAD, Method::POST],
            Self::Services(ServiceRoute::One(_)) => &[Method::GET, Method::HEAD, Method::DELETE],
            Self::Services(_) => &[Method::POST],
            Self::Weights => &[Method::GET, Method::HEAD, Method::PUT],
            Self::Drain(_) => &[Method::GET, Method::HEAD, Method::DELETE],
            Self::Moves | Self::Drains => &[Method::GET, Method::HEAD, Method::POST],
            Self::Acls => &[Method::GET, Method::HEAD, Method::PUT, Method::POST],
            // Mesos accepts every method here.
            Self::Redirect | Self::Logging => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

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
    fn openapi_document_has_exactly_the_routes_that_mesos_lacks() {
        let mesos = "health version flags metrics/snapshot logging files slaves state tasks roles \
            state-summary api/v1/scheduler reserve unreserve create-volumes destroy-volumes quota \
            frameworks weights teardown maintenance machine redirect";
        let is_own =
            |path: &str| !mesos.split(' ').any(|it| std::path::Path::new(path).starts_with(it));
        let fixed = PREFIXES.iter().chain(EXACT).map(|(path, _)| (*path).to_owned());
        let with_id = WITH_ID
            .iter()
            .map(|(before, after, _)| [&["api/v1", *before, "ID"][..], *after].concat().join("/"));
        let mut served = BTreeSet::new();
        for path in fixed.chain(with_id).filter(|path| is_own(path)) {
            let route = resolve(&path).unwrap();
            let (is_open, redirects) =
                (route.realm().is_none(), route.served_by() == ServedBy::Leader);
            for method in route.methods().iter().filter(|method| **method != Method::HEAD) {
                served.insert((format!("{method} /{path}"), is_open, redirects));
            }
        }
        let (document, mut documented) = (schema::openapi::document(), BTreeSet::new());
        let id = regex::Regex::new(r"\{\w+\}").unwrap();
        for (path, methods) in document["paths"].as_object().unwrap() {
            for (method, it) in methods.as_object().unwrap() {
                let name = format!("{} {}", method.to_uppercase(), id.replace(path, "ID"));
                documented.insert((
                    name,
                    it["security"].is_array(),
                    it["responses"]["307"].is_object(),
                ));
            }
        }
        let differences: Vec<_> = served.symmetric_difference(&documented).collect();
        assert!(differences.is_empty(), "see common/schema/src/openapi/routes.rs: {differences:?}");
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
