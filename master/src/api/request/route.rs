//! Maps a path to an endpoint by longest prefix, with or without `/master`, as libprocess does.
//! Holdfast's routes below `/api/v1` match exactly and take precedence. They are declared in
//! `schema::routes`, and Mesos' endpoints here.

use std::borrow::Cow;
use std::sync::LazyLock;

use edge::files::Endpoint;
use edge::form;
use http::Method;
use schema::routes::Realm::{self, Open, ReadOnly, ReadWrite};
use schema::routes::Route;
use schema::routes::ServedBy::{self, AnyMaster, Leader, LeaderOrStale};

/// The state that machines are moved to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MachineMode {
    Down,
    Up,
}

/// Selects the handler of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Own(Route),
    Mesos(Mesos),
}

/// An endpoint of a Mesos master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mesos {
    Health,
    Version,
    Flags,
    MetricsSnapshot,
    Redirect,
    Logging,
    Files(Endpoint),
    Slaves,
    State,
    StateSummary,
    Frameworks,
    Tasks,
    Roles,
    Scheduler,
    Legacy(LegacyCall),
    Teardown,
    Quota,
    SetQuota,
    Weights,
    SetWeights,
    Schedule,
    SetSchedule,
    MaintenanceStatus,
    Machine(MachineMode),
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

/// The methods, path, realm and serving masters of Mesos' endpoints. No methods means all.
const MESOS: &[(&str, &str, Realm, ServedBy, Mesos)] = &[
    ("GET", "/health", Open, AnyMaster, Mesos::Health),
    ("GET", "/version", Open, AnyMaster, Mesos::Version),
    ("", "/redirect", Open, AnyMaster, Mesos::Redirect),
    ("", "/logging/toggle", ReadWrite, AnyMaster, Mesos::Logging),
    ("GET", "/flags", ReadOnly, AnyMaster, Mesos::Flags),
    ("GET", "/metrics/snapshot", ReadOnly, AnyMaster, Mesos::MetricsSnapshot),
    ("GET", "/files/browse", ReadOnly, AnyMaster, Mesos::Files(Endpoint::Browse)),
    ("GET", "/files/read", ReadOnly, AnyMaster, Mesos::Files(Endpoint::Read)),
    ("GET", "/files/download", ReadOnly, AnyMaster, Mesos::Files(Endpoint::Download)),
    ("GET", "/files/debug", ReadOnly, AnyMaster, Mesos::Files(Endpoint::Debug)),
    ("GET", "/slaves", ReadOnly, LeaderOrStale, Mesos::Slaves),
    ("GET", "/state", ReadOnly, LeaderOrStale, Mesos::State),
    ("GET", "/state-summary", ReadOnly, LeaderOrStale, Mesos::StateSummary),
    ("GET", "/frameworks", ReadOnly, LeaderOrStale, Mesos::Frameworks),
    ("GET", "/tasks", ReadOnly, LeaderOrStale, Mesos::Tasks),
    ("GET", "/roles", ReadOnly, LeaderOrStale, Mesos::Roles),
    ("GET", "/maintenance/status", ReadOnly, LeaderOrStale, Mesos::MaintenanceStatus),
    ("GET", "/maintenance/schedule", ReadWrite, LeaderOrStale, Mesos::Schedule),
    ("POST", "/maintenance/schedule", ReadWrite, Leader, Mesos::SetSchedule),
    ("GET", "/quota", ReadWrite, LeaderOrStale, Mesos::Quota),
    ("POST DELETE", "/quota", ReadWrite, Leader, Mesos::SetQuota),
    ("GET", "/weights", ReadWrite, LeaderOrStale, Mesos::Weights),
    ("PUT", "/weights", ReadWrite, Leader, Mesos::SetWeights),
    ("POST", "/reserve", ReadWrite, Leader, Mesos::Legacy(LegacyCall::Reserve)),
    ("POST", "/unreserve", ReadWrite, Leader, Mesos::Legacy(LegacyCall::Unreserve)),
    ("POST", "/create-volumes", ReadWrite, Leader, Mesos::Legacy(LegacyCall::CreateVolumes)),
    ("POST", "/destroy-volumes", ReadWrite, Leader, Mesos::Legacy(LegacyCall::DestroyVolumes)),
    ("POST", "/teardown", ReadWrite, Leader, Mesos::Teardown),
    ("POST", "/machine/down", ReadWrite, Leader, Mesos::Machine(MachineMode::Down)),
    ("POST", "/machine/up", ReadWrite, Leader, Mesos::Machine(MachineMode::Up)),
    ("POST", "/api/v1/scheduler", Realm::Scheduler, Leader, Mesos::Scheduler),
];

/// A row of the routing table.
pub(crate) struct Entry {
    pub(crate) target: Target,
    pub(crate) realm: Realm,
    pub(crate) served_by: ServedBy,
    /// The methods of all entries with this path. An empty list allows all.
    pub(crate) allowed: Vec<Method>,
    methods: Vec<Method>,
    segments: Vec<&'static str>,
    is_prefix: bool,
}

static TABLE: LazyLock<Vec<Entry>> = LazyLock::new(|| {
    let own = Route::ALL.iter().map(|route| {
        let it = route.declaration();
        (it.method, it.path, it.realm, it.served_by, Target::Own(*route))
    });
    let mesos = MESOS.iter().map(|it| (it.0, it.1, it.2, it.3, Target::Mesos(it.4)));
    let rows: Vec<_> = own.chain(mesos).collect();
    let parse = |names: &str| -> Vec<Method> {
        let names = names.replace("GET", "GET HEAD");
        names.split_whitespace().map(|name| name.parse().expect("a declared method")).collect()
    };
    let entries = rows.iter().map(|&(methods, path, realm, served_by, target)| Entry {
        target,
        realm,
        served_by,
        allowed: rows.iter().filter(|it| it.1 == path).flat_map(|it| parse(it.0)).collect(),
        methods: parse(methods),
        segments: path.split('/').skip(1).collect(),
        is_prefix: match target {
            Target::Own(_) => !path.starts_with("/api/v1/"),
            Target::Mesos(endpoint) => endpoint != Mesos::Redirect,
        },
    });
    entries.collect()
});

impl Entry {
    fn matches(&self, path: &[Cow<'_, str>]) -> bool {
        let count = self.segments.len();
        (path.len() == count || (self.is_prefix && path.len() > count))
            && self.segments.iter().zip(path).all(|(own, it)| own == it || own.starts_with('{'))
    }

    fn id_position(&self) -> Option<usize> {
        self.segments.iter().position(|segment| segment.starts_with('{'))
    }

    pub(crate) fn is_read(&self) -> bool {
        self.methods.contains(&Method::GET)
    }

    pub(crate) fn accepts(&self, method: &Method) -> bool {
        self.methods.is_empty() || self.methods.contains(method)
    }
}

/// Returns the entry for a request, and the id in its path, which is empty if there is none. A
/// wrong method also gets an entry, because authentication and redirects come before the 405.
pub(crate) fn resolve(method: &Method, path: &str) -> Option<(&'static Entry, String)> {
    // Split before decoding: an escaped slash is not a separator.
    let segments = path.split('/').filter(|segment| !segment.is_empty());
    let mut segments: Vec<Cow<'_, str>> = segments.map(form::decode_path).collect::<Option<_>>()?;
    if segments.first().is_some_and(|first| first == "master") {
        segments.remove(0);
    }
    let entry = TABLE.iter().filter(|it| it.matches(&segments)).max_by_key(|it| {
        (it.segments.len(), it.id_position().is_none(), it.accepts(method), !it.is_read())
    })?;
    // An unknown action on a service is a 404, and not an operator call.
    let is_operator_call = entry.target == Target::Own(Route::OperatorCall);
    if is_operator_call && segments.get(2).is_some_and(|it| it == "services") {
        return None;
    }
    Some((entry, entry.id_position().map(|at| segments[at].to_string()).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(path: &str) -> Option<String> {
        resolve(&Method::GET, path).map(|(entry, id)| format!("{:?}{id}", entry.target))
    }

    #[test]
    fn longest_prefix_with_and_without_master() {
        for prefix in ["", "/master"] {
            for (path, expected) in [
                ("/api/v1/", "Own(OperatorCall)"),
                ("/api/v1/operator", "Own(OperatorCall)"),
                ("/api/v1/agents/", "Own(ListAgents)"),
                ("/api/v1/agents/x/reconcile", "Own(ReconcileAgent)x"),
                ("/api/v1/agents/x/y", "Own(OperatorCall)"),
                ("/api/v1/operations/a%20b", "Own(GetOperation)a b"),
                ("/api/v1/scheduler/x", "Mesos(Scheduler)"),
                ("//slaves/", "Mesos(Slaves)"),
                ("/slaves/a%2Fb", "Mesos(Slaves)"),
                ("/state-summary", "Mesos(StateSummary)"),
                ("/metrics/x", "Own(GetMetrics)"),
                ("/metrics/snapshot/x", "Mesos(MetricsSnapshot)"),
                ("/redirect", "Mesos(Redirect)"),
                ("/logging/toggle", "Mesos(Logging)"),
            ] {
                assert_eq!(get(&format!("{prefix}{path}")).as_deref(), Some(expected), "{path}");
            }
            let unknown = "/ /files /redirect/x /api /api/v2 /slavesx /api%2Fv1 /api/v1%2Fagents \
                /slaves%2 /api/v1/services/a/b /master/master/slaves /masterx/slaves";
            for path in unknown.split(' ') {
                assert_eq!(get(&format!("{prefix}{path}")), None, "{path}");
            }
        }
    }

    #[test]
    fn every_entry_is_reachable() {
        for entry in TABLE.iter() {
            for method in &entry.methods {
                let (found, _) = resolve(method, &entry.segments.join("/")).unwrap();
                assert_eq!(found.target, entry.target);
            }
        }
    }

    #[test]
    fn a_wrong_method_is_checked_like_a_write() {
        let (entry, _) = resolve(&Method::PATCH, "/api/v1/acls").unwrap();
        assert!(!entry.accepts(&Method::PATCH) && !entry.is_read());
        assert_eq!(entry.allowed, ["GET", "HEAD", "PUT", "POST"]);
    }

    #[test]
    fn few_endpoints_are_open_and_no_write_is_in_the_read_only_realm() {
        let open = TABLE.iter().filter(|it| it.realm == Open).map(|it| it.segments.join("/"));
        assert_eq!(
            open.collect::<Vec<_>>().join(" "),
            "ready api/v1/openapi.json api/v1/join/ca api/v1/join api/v1/join/master \
             api/v1/join/member api/v1/join/renew api/v1/join/settings \
             api/v1/volume-tickets/redeem health version redirect"
        );
        assert!(TABLE.iter().filter(|it| it.realm == ReadOnly).all(Entry::is_read));
    }
}
