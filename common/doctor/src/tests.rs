//! Runs the reads and checks against prepared responses.

use std::collections::BTreeMap;

use futures::executor::block_on;
use schema::{Action, Remedy, RemedyTopic};
use serde_json::{Value, json};

use crate::Severity::{Problem, Warning};
use crate::{Finding, Kind, Master, ReadError, Severity, Source, Survey, examine};

const DAY: u32 = 86_400;
const NOW: u32 = 100 * DAY;

/// The response of each route. A number stands for an error with that status.
struct Responses(BTreeMap<&'static str, Value>);

impl Source for Responses {
    async fn read(&self, _: Option<&str>, path: &str) -> Result<Value, ReadError> {
        let response = &self.0[path.trim_start_matches("/api/v1/").split('?').next().unwrap()];
        let error = |status: u64| ReadError::of_status(status.try_into().unwrap(), "busy".into());
        response.as_u64().map_or_else(|| Ok(response.clone()), |status| Err(error(status)))
    }
}

pub(crate) fn server(id: u64) -> schema::mesos::Raw<schema::Server> {
    let server = json!({"id": id, "role": "follower", "term": 2, "members": [], "advertise": "",
        "leader": {"id": 1, "advertise": "a:1"}, "last_log": 0, "committed": 0, "applied": 0,
        "digest": {"index": 0, "sha256": ""}, "disk_full": false, "fsync_p99_seconds": 0.002,
        "election_timeout_seconds": 0.3, "time": 0, "divergences": 0, "version": "0.1.0",
        "level": 3, "level_known": 3});
    serde_json::from_value(server).unwrap()
}

type Change = (&'static str, Value);

fn with(mut base: Value, changes: &Value) -> Value {
    base.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    base
}

fn diagnostics(changes: &Value) -> Change {
    ("diagnostics", with(json!(schema::Diagnostics::default()), changes))
}

fn service(changes: &Value, instance: &Value) -> Change {
    let healthy = json!({"name": "db-0", "index": 0, "state": "running", "healthy": true,
        "up_to_date": true, "ports": {}, "volumes": [], "failures": 0});
    let definition = json!({"name": "db", "role": "ads", "resources": {},
        "volumes": [{"name": "data", "size": "1GiB"}]});
    let ready = json!({"name": "db", "role": "ads", "revision": 1, "framework_id": "f",
        "state": "ready", "desired": 3, "running": 3, "ready": 3, "definition": definition,
        "instances": [with(healthy, instance)], "kept_volumes": []});
    ("services", json!({"services": [with(ready, changes)]}))
}

fn agents(count: usize, changes: &Value) -> Change {
    let row = json!({"id": "c-S0", "state": "active", "connected": true, "unavailable_volumes": 0});
    ("search/agents", json!({"total": count, "items": vec![with(row, changes); count]}))
}

fn volume(changes: &Value) -> Change {
    let row = json!({"id": "v", "role": "ads", "agent_id": "c-S0", "state": "ready", "size": 64.0,
        "used_percent": 89, "labels": []});
    ("search/volumes", json!({"total": 1, "items": [with(row, changes)]}))
}

/// Examines a healthy cluster with some responses replaced.
fn findings(changes: &[Change]) -> Vec<Finding> {
    let none = json!({});
    let mut all = BTreeMap::from([
        agents(0, &none),
        volume(&none),
        diagnostics(&none),
        service(&none, &none),
        ("secret-keys", json!({"key_ids": ["a"]})),
        ("certificates", json!([{"name": "peer", "expires_at": NOW + 14 * DAY}])),
        ("fitness", json!(schema::Fitness::default())),
        ("moves", json!([])),
        ("backup-health", json!([])),
        ("backup-jobs", json!([])),
        ("drains", json!({"drains": []})),
    ]);
    all.extend(changes.iter().cloned());
    let (address, response) = ("m:5050".to_owned(), Ok(server(1)));
    let masters = vec![Master { address, response, round_trip: None, clock_ahead: None }];
    let mut survey = Survey { masters, ..Survey::default() };
    block_on(survey.complete(&Responses(all)));
    examine(&survey, NOW.into())
}

/// Checks that a change yields exactly one finding, whose message or advice has `text`.
#[track_caller]
fn check(change: Change, severity: Severity, kind: Kind, text: &str) {
    let all = findings(&[change]);
    let [found] = all.as_slice() else { panic!("{all:#?}") };
    assert_eq!((found.severity, found.kind), (severity, kind), "{found:#?}");
    assert!(found.message.contains(text) || found.steps.to_string().contains(text), "{found:#?}");
}

#[test]
fn fitness() {
    let faults = |cause: &str| json!([{"cause": cause, "message": "why"}]);
    let master = |cause: &str| {
        let result = json!({"id": 1, "state": "unfit", "faults": faults(cause)});
        ("fitness", json!({"masters": [result], "agent_faults": []}))
    };
    check(master("peer_path"), Problem, Kind::FailoverPath, "master 1 is unfit to lead: why");
    check(master("path_from_agent"), Problem, Kind::FailoverPath, "restart no master");
    check(master("secrets_key"), Problem, Kind::SecretsKey, "a saved copy");
    let pair = |first: Value, second: Value| {
        let result =
            |id: u64, faults: Value| json!({"id": id, "state": "unknown", "faults": faults});
        ("fitness", json!({"masters": [result(1, first), result(2, second)], "agent_faults": []}))
    };
    check(pair(json!([]), faults("secrets_key")), Problem, Kind::SecretsKey, "as this finding");
    let untested = || faults("agents_untested");
    check(pair(untested(), untested()), Warning, Kind::Unchecked, "any follower");
    check(pair(untested(), json!([])), Severity::Note, Kind::Unchecked, "whether master 1");
    check(master("agents_untested"), Severity::Note, Kind::Unchecked, "do not hang");
    check(master("disk_full"), Problem, Kind::Master, "free space");
    check(master("pending"), Severity::Note, Kind::Unchecked, "unknown whether master 1");
    check(master("no_report"), Warning, Kind::Unchecked, "unknown whether master 1");
    let closed = json!({"masters": [], "agent_faults": faults("path_to_agent")});
    check(("fitness", closed), Warning, Kind::FailoverPath, "open its port");

    let keys = ("secret-keys", json!({"key_ids": [], "error": "no file"}));
    let earlier = findings(&[("fitness", json!(405)), keys]).into_iter().map(|it| it.kind);
    assert_eq!(earlier.collect::<Vec<_>>(), [Kind::SecretsKey, Kind::Unchecked]);
    let broken = json!({"disk_full": true, "disk_stalled_seconds": 7.2,
        "quarantine": {"index": 7, "sha256": "a", "majority_sha256": "b"}});
    let broken: schema::Server = serde_json::from_value(with(json!(server(1)), &broken)).unwrap();
    let causes: Vec<_> = broken.storage_faults().iter().map(|it| it.cause.as_str()).collect();
    assert_eq!(causes, ["disk_full", "disk_stalled", "diverged"]);
}

#[test]
fn spares_and_lossy_links() {
    let view = |tolerated: u32, changes: Value| {
        let result = with(json!({"id": 3, "state": "fit", "faults": []}), &changes);
        let own = json!({"id": 1, "state": "fit", "faults": []});
        let masters = json!([own, result]);
        (
            "fitness",
            json!({"masters": masters, "agent_faults": [], "failures_tolerated": tolerated}),
        )
    };
    let behind = || json!({"spare": false, "obstacle": "it is behind"});
    let text = "can lose no master: master 3 is no spare, because it is behind";
    check(view(0, behind()), Severity::Note, Kind::Master, text);
    let lossy = json!({"late_heartbeats": 0.25});
    check(view(1, lossy), Severity::Note, Kind::Master, "master 3 has answered 25%");
    for quiet in [view(1, behind()), view(0, json!({})), view(1, json!({"late_heartbeats": 0.09}))]
    {
        assert!(findings(&[quiet]).is_empty());
    }
}

#[test]
fn progress() {
    let own = |changes: Value| ("fitness", with(json!(schema::Fitness::default()), &changes));
    let stall =
        |seconds: u32| json!({"cause": "large_packets", "message": "why", "seconds": seconds});
    check(own(json!({"commits": false})), Problem, Kind::Master, "did not commit");
    check(own(json!({"commits": false, "stall": stall(7)})), Problem, Kind::Master, "7 s: why");
    check(own(json!({"resignation": stall(599)})), Severity::Note, Kind::Master, "lower the MTU");
    assert!(findings(&[own(json!({"commits": true, "resignation": stall(600)}))]).is_empty());
    let damaged = |repaired: bool| {
        own(json!({"damaged_files": [{"path": "/m/log", "message": "why", "repaired": repaired}]}))
    };
    check(damaged(false), Problem, Kind::Master, "not yet repaired damage in /m/log: why");
    check(damaged(true), Warning, Kind::Master, "has repaired damage in /m/log: why");
}

#[test]
fn backups() {
    let health = |changes: Value| {
        let good = json!({"service": "db", "instance": "db-0", "captured_at": NOW - DAY});
        (
            "backup-health",
            json!([with(with(json!(schema::BackupHealth::default()), &good), &changes)]),
        )
    };
    assert_eq!(findings(&[health(json!({}))]), []);
    assert_eq!(findings(&[("backup-health", json!(404))]), []);
    let failed = health(json!({"error": "disk full", "overdue": true}));
    check(failed, Problem, Kind::BackupFailed, "24 hours old: disk full");
    let overdue = health(json!({"overdue": true, "captured_at": null}));
    check(overdue, Problem, Kind::BackupOverdue, "it has no backup");
    check(health(json!({"target_error": "read-only"})), Problem, Kind::BackupTarget, "read-only");
    let none = json!({"expects_proof": true, "captured_at": null});
    check(health(none), Warning, Kind::BackupMissing, "no backup yet");
    check(health(json!({"paused": true})), Warning, Kind::BackupMissing, "backup create db");
    check(health(json!({"unproven": "alone"})), Warning, Kind::BackupUnproven, "no proven one");
    let unreadable = json!({"unproven": "no mount", "unreadable": true});
    check(health(unreadable), Problem, Kind::BackupUnproven, "no mount");
    check(health(json!({"rivals": [3, 5]})), Warning, Kind::BackupsDiverged, "3, 5");
    check(health(json!({"unverifiable": [3, 5]})), Problem, Kind::BackupDamaged, "3, 5");
    check(health(json!({"prune_error": "locked"})), Warning, Kind::BackupPruneFailed, "locked");
    let returned = health(json!({"returned_agents": ["c-S1"]}));
    check(
        returned,
        Warning,
        Kind::VolumeSuperseded,
        "service recover db-0 --keep` (gives up data)",
    );
    let job = json!({"job_id": 4, "kind": "restore", "state": "STOPPING", "service": "db",
        "role": "ads", "volumes": {}, "bytes": 0, "reason": "r", "blocked": true, "started_at": 0});
    for text in ["needs attention: r", "backup cancel 4"] {
        check(("backup-jobs", json!([job])), Warning, Kind::BackupJobBlocked, text);
    }
    check(("backup-jobs", json!(500)), Problem, Kind::Unchecked, "the backups");
}

#[test]
fn healing() {
    for text in ["has started a recovery: recover db-0", "unless it was cancelled"] {
        let change = diagnostics(&json!({"healing": {"losses": ["recover db-0"]}}));
        check(change, Warning, Kind::HealingLostWrites, text);
    }
    let healing = json!({"losses": [], "repeated_cycles": {"c-S1": 2}});
    let change = diagnostics(&json!({"healing": healing, "hostnames": {"c-S1": "h1"}}));
    check(change, Warning, Kind::RepeatedPowerCycles, "S1 (h1) has needed 2 power cycles");
}

#[test]
fn timers() {
    for (succeeded_at, cut_off, text) in [
        (None, false, "holdfast-heal on h1 has never succeeded"),
        (Some(0), false, "has not succeeded for"),
        (Some(0), false, "`holdfast timer retire healer --host h1`"),
        (Some(0), true, "`holdfast principal rotate healer --file heal.toml`"),
    ] {
        let timer = json!({"principal": "healer", "unit": "holdfast-heal", "file": "heal.toml",
            "host": "h1", "problem": "lags", "cut_off": cut_off, "succeeded_at": succeeded_at});
        check(diagnostics(&json!({"stopped_timers": [timer]})), Warning, Kind::TimerStopped, text);
    }
}

#[test]
fn services() {
    assert_eq!(findings(&[service(&json!({"desired": 0, "ready": 0}), &json!({}))]), []);
    for (state, ready, severity, kind) in [
        ("deploying", 0, Problem, Kind::ServiceDown),
        ("updating", 0, Problem, Kind::ServiceDown),
        ("degraded", 0, Problem, Kind::ServiceDown),
        ("deploying", 1, Problem, Kind::ServiceNotReady),
        ("degraded", 2, Problem, Kind::ServiceNotReady),
        ("halted", 3, Problem, Kind::ServiceNotReady),
        ("deploying", 2, Warning, Kind::ServiceNotReady),
        ("updating", 2, Warning, Kind::ServiceNotReady),
    ] {
        let change = service(&json!({"state": state, "ready": ready, "reason": "why"}), &json!({}));
        check(change, severity, kind, &format!("({ready} of 3 healthy): why"));
    }
    for (ready, severity, text) in [
        (0, Severity::Note, "is stopped"),
        (1, Problem, "is degraded"),
        (2, Warning, "has stopped"),
    ] {
        let status = json!({"state": "degraded", "ready": ready, "settled": true,
            "stopped": ready == 0});
        check(service(&status, &json!({})), severity, Kind::ServiceNotReady, text);
    }
    let instance = json!({"reason": "its agent is reconnecting after a change of leader"});
    let after_failover = service(&json!({"state": "deploying", "ready": 0}), &instance);
    check(after_failover, Warning, Kind::Unchecked, "db cannot be checked yet");
    check(service(&json!({}), &json!({"failures": 3})), Problem, Kind::CrashLoop, "db-0");
    for (state, advice) in [("TASK_FAILED", "task logs t"), ("TASK_DROPPED", "on agent c-S0")] {
        let exit = json!({"task_id": "t", "agent_id": "c-S0", "state": state, "message": "why"});
        let instance = json!({"failures": 3, "last_exit": exit});
        check(service(&json!({}), &instance), Problem, Kind::CrashLoop, advice);
    }
    check(
        diagnostics(&json!({"undefined_services": ["db"]})),
        Problem,
        Kind::ServiceUndefined,
        "db",
    );
    check(
        diagnostics(&json!({"ambiguous_instances": ["db-0"]})),
        Warning,
        Kind::VolumeAmbiguous,
        "db-0",
    );
    check(diagnostics(&json!({"restore_open": true})), Warning, Kind::RestoreUnfinished, "restore");
    check(diagnostics(&json!({"crashing_instances": ["db-0"]})), Problem, Kind::CrashLoop, "db-0");
}

#[test]
fn many_findings_are_summarized() {
    let denied = vec![json!({"name": "db", "reason": "no rule"}); 25];
    let all = findings(&[diagnostics(&json!({"unauthorized_services": denied}))]);
    assert_eq!((all.len(), all[20].severity), (21, Problem));
    assert_eq!(all[20].message, "5 further findings about services");
    check(agents(7, &json!({"connected": false})), Problem, Kind::AgentAbsent, "S0 and 2 more");
}

#[test]
fn only_earlier_masters_are_judged_by_their_words() {
    let waiting = json!({"state": "degraded", "reason": "use `holdfast service replace db-0`"});
    let waiting = service(&waiting, &json!({}));
    check(waiting.clone(), Problem, Kind::ServiceNotReady, "(gives up data)");
    let current = diagnostics(&json!({"remedies": []}));
    assert!(findings(&[waiting, current.clone()])[0].steps.iter().all(|it| !it.gives_up_data));
    let instance = json!({"healthy": false, "reason": schema::InstanceStatus::RECONNECTING});
    let down = service(&json!({"state": "deploying", "ready": 0}), &instance);
    assert_eq!(findings(&[down, current])[0].kind, Kind::ServiceDown);
}

#[test]
fn the_cause_decides_whether_a_service_is_down() {
    for (cause, state, severity, kind, text) in [
        ("restarting", "deploying", Warning, Kind::ServiceNotReady, "db is restarting"),
        ("restarting", "updating", Warning, Kind::ServiceNotReady, "db is restarting"),
        ("restarting", "halted", Problem, Kind::ServiceDown, "db is down"),
        ("of_a_later_release", "deploying", Problem, Kind::ServiceDown, "db is down"),
        ("agent_reconnecting", "deploying", Warning, Kind::Unchecked, "cannot be checked"),
        ("cannot_restart", "ready", Warning, Kind::InstanceAtRisk, "deactivated: db-0"),
    ] {
        let all = findings(&[
            service(&json!({"state": state, "ready": 0}), &json!({"healthy": state == "ready"})),
            diagnostics(&json!({"remedies": [], "causes": {"db-0": cause}})),
        ]);
        let [found] = all.as_slice() else { panic!("{all:#?}") };
        assert_eq!((found.severity, found.kind), (severity, kind), "{cause}");
        assert!(found.message.contains(text), "{found:#?}");
    }
}

#[test]
fn an_absence_is_rated_by_its_cause_and_names_its_host_and_volumes() {
    let step = Action::Wait.step("wait");
    let remedy = Remedy::new(RemedyTopic::AbsentAgent, "c-S0", step).because("db/rows".to_owned());
    for (kind, cause, severity, state) in [
        ("planned", "maintenance", Severity::Note, "in maintenance"),
        ("brief", "disconnected", Problem, "briefly away"),
        ("lost", "disconnected", Problem, "lost"),
        ("lost", "shutdown", Warning, "shut down"),
    ] {
        let absence = json!({"agent_id": "c-S0", "hostname": "web1", "kind": kind, "cause": cause,
            "connected": false, "since": NOW - 300});
        let found = findings(&[diagnostics(&json!({"absences": [absence], "remedies": [remedy]}))]);
        let expected = format!("S0 (web1), {state} for 5 min, with the only copy of db/rows");
        let own = found.iter().find(|it| it.message.ends_with(&expected));
        assert_eq!(own.map(|it| it.severity), Some(severity), "{found:?}");
    }
}

#[test]
fn safe_steps_come_first_whatever_the_leader_sends() {
    let recover = Action::Recover { instance: "db-0".into() }.step("recover");
    let start = Action::StartAgent { agent: "c-S0".into() }.step("start");
    let later = with(json!(start), &json!({"action": {"type": "new", "x": 1}, "text": "new"}));
    let remedy = json!({"topic": "instance", "subject": "db-0", "detail": "",
        "steps": [recover, start, start, later]});
    let down = service(&json!({"state": "degraded", "ready": 0}), &json!({"healthy": false}));
    let found = findings(&[down, diagnostics(&json!({"remedies": [remedy]}))])[0].json();
    let advice = "start; new; see each instance: holdfast service inspect db; \
                  recover; first switch the machine off (gives up data): \
                  holdfast service recover db-0";
    assert_eq!(found["advice"], advice);
    let last = json!({"kind": "change", "action": {"type": "recover", "instance": "db-0"},
        "text": "recover", "command": "holdfast service recover db-0",
        "argv": ["service", "recover", "db-0", "--yes"], "gives_up_data": true,
        "loses": "writes", "needs_machine_off": true});
    assert_eq!(found["steps"][3], last);
}

#[test]
fn findings_about_copies_give_the_evidence() {
    for (topic, severity, kind) in [
        (RemedyTopic::Doubt, Problem, Kind::VolumeInDoubt),
        (RemedyTopic::Duplicate, Warning, Kind::VolumeAmbiguous),
        (RemedyTopic::Scan, Warning, Kind::BackupsUnscanned),
        (RemedyTopic::AgentClock, Warning, Kind::AgentClock),
    ] {
        let remedy = Remedy::new(topic, "db-0", Action::Wait.step("wait")).because("why".into());
        let twice = Vec::from_iter((topic == RemedyTopic::Duplicate).then_some("db-0"));
        let change = diagnostics(&json!({"remedies": [remedy], "ambiguous_instances": twice}));
        check(change, severity, kind, "why");
    }
}

#[test]
fn an_empty_work_directory_is_explained() {
    let displaced = agents(1, &json!({"connected": false, "displaced_by": "c-S1"}));
    check(displaced.clone(), Problem, Kind::AgentAbsent, "empty work directory: S0 (now S1)");
    check(displaced, Problem, Kind::AgentAbsent, "mount the disk");
}

#[test]
fn certificates() {
    for (changes, kind, text) in [
        (json!({"expires_at": NOW - 1}), Kind::CertificateExpiry, "(expired)"),
        (json!({"expires_at": NOW + DAY - 1}), Kind::CertificateExpiry, "(in 23 h)"),
        (json!({"expires_at": NOW + 14 * DAY - 1}), Kind::CertificateExpiry, "(in 13 days)"),
        (json!({"uncertified_host": "h"}), Kind::CertificateHost, "(not valid for h)"),
    ] {
        let list = json!([with(json!({"name": "x", "expires_at": 2 * NOW}), &changes)]);
        check(diagnostics(&json!({"certificates": list})), Problem, kind, text);
        check(("certificates", list), Problem, kind, text);
    }
    let lasting = |days: u32| diagnostics(&json!({"certificate_ttl_seconds": days * DAY}));
    check(lasting(1), Severity::Note, Kind::CertificateExpiry, "only 12 h before");
    check(lasting(27), Severity::Note, Kind::CertificateExpiry, "only 13 days before");
    assert!(findings(&[lasting(28)]).is_empty());
}

#[test]
fn disks_and_volumes() {
    let disk = |percent: Option<u64>| {
        let disk = json!({"agent_id": "c-S0", "path": "/w", "used_percent": percent});
        diagnostics(&json!({"disks": [disk]}))
    };
    let trashed = volume(&json!({"used_percent": 99, "state": "trash"}));
    assert_eq!(findings(&[disk(Some(89)), trashed]), []);
    check(disk(None), Warning, Kind::Unchecked, "S0 /w");
    for (percent, severity) in [(90, Warning), (94, Warning), (95, Problem), (100, Problem)] {
        check(disk(Some(percent)), severity, Kind::AgentDiskFull, &format!("S0 /w ({percent}%)"));
        let text = format!("S0/ads/v ({percent}% of 64 MiB)");
        check(volume(&json!({"used_percent": percent})), severity, Kind::VolumeFull, &text);
    }
    let of_service = volume(&json!({"used_percent": 300, "labels": ["holdfast.service=db"]}));
    check(of_service, Problem, Kind::VolumeFull, "in the file of service db");
    let unavailable = agents(1, &json!({"unavailable_volumes": 1}));
    check(unavailable, Problem, Kind::VolumeUnavailable, "S0 (S0/ads/v)");
}

#[test]
fn volumes_that_wait_for_an_import_are_noted() {
    let waiting = volume(&json!({"state": "incoming"}));
    check(waiting, Severity::Note, Kind::ImportAwaited, "wait for an import: S0/ads/v");
    let restored = volume(&json!({"state": "incoming", "labels": ["holdfast.service=db"]}));
    assert_eq!(findings(&[restored]), []);
}

#[test]
fn drains_and_moves() {
    let drain = |state: &str, blocked: bool| {
        let job = json!({"agent_id": "c-S0", "state": state, "blocked": blocked, "reason": "why",
            "moves": [1], "remaining": ["db-0"], "started_at": 0});
        ("drains", json!({"drains": [job]}))
    };
    let moving = |changes: Value| {
        let job = json!({"move_id": 1, "state": "COPYING", "role": "ads", "volumes": ["v"],
            "from": "c-S0", "to": "c-S1", "copied_bytes": 0, "started_at": 0, "reason": "why"});
        ("moves", json!([with(job, &changes)]))
    };
    assert_eq!(findings(&[drain("MOVING", false), moving(json!({"reason": null}))]), []);
    assert_eq!(findings(&[drain("CANCELLED", false), moving(json!({"ended_at": 1}))]), []);
    assert_eq!(findings(&[drain("MOVING", true), moving(json!({}))]).len(), 1);
    check(drain("STOPPING", true), Warning, Kind::DrainBlocked, "S0 is blocked: why");
    check(drain("FAILED", false), Warning, Kind::DrainBlocked, "S0 has failed: why");
    check(moving(json!({})), Warning, Kind::MoveBlocked, "S1 is blocked: why");
    check(moving(json!({"stopped_at": 1})), Problem, Kind::MoveBlocked, "move cancel 1");
}

#[test]
fn stuck_frameworks() {
    for (name, kind) in [("refused", Kind::OperationRefused), ("offers_held", Kind::OffersHeld)] {
        let fault = json!({"framework_id": "c-0001", "name": "web", "kind": name, "detail": "why",
            "steps": []});
        check(diagnostics(&json!({"frameworks": [fault]})), Warning, kind, "0001 'web': why");
    }
    let down = json!({"frameworks": [{"framework_id": "c-0001", "name": "web", "kind": "other",
        "detail": "why", "steps": [],
        "outage": {"since": 1, "removed_in": 2, "tasks": 1, "volumes": 0}}]});
    check(diagnostics(&down), Warning, Kind::FrameworkDown, "0001 'web': why");
}

#[test]
fn what_cannot_be_read_is_a_finding() {
    for route in ["search/volumes", "diagnostics", "certificates", "services", "moves", "drains"] {
        check((route, json!(503)), Problem, Kind::Unchecked, "busy");
        check((route, json!("nonsense")), Problem, Kind::Unchecked, "cannot decode");
        check((route, json!(401)), Warning, Kind::Unchecked, "denied");
    }
    check(("search/agents", json!(503)), Problem, Kind::Unchecked, "the agents");
    check(diagnostics(&json!({"unreported_agents": ["c-S0"]})), Warning, Kind::Unchecked, "S0");
    check(diagnostics(&json!({"services_hidden": 2})), Warning, Kind::Unchecked, "view: 2");
    let down = diagnostics(&json!({"services_hidden": 2, "services_down": 1}));
    check(down, Problem, Kind::ServiceDown, "view: 1");
}

#[test]
fn earlier_masters_are_checked_as_far_as_possible() {
    assert_eq!(findings(&["services", "moves", "drains"].map(|route| (route, json!(405)))), []);
    check(("diagnostics", json!(405)), Warning, Kind::Unchecked, "earlier release");
    let away = json!([{"id": "c-S0", "presence": "AWAY", "connected": false, "checkpoint_id": "",
        "hostname": "", "address": "", "version": "", "status": "", "activation": "ACTIVE",
        "tasks": 0, "resource_version": 0, "confirmed_seq": 0, "last_seq": 0, "pending": 0,
        "unavailable": [], "total": []}]);
    let found = findings(&[("search/agents", json!(405)), ("agents", away)]).remove(0).json();
    assert_eq!(found["what"], "agents that are not connected: S0");
    assert_eq!((&found["weight"], &found["kind"]), (&json!("wrong"), &json!("agent_absent")));
}

#[test]
fn a_refused_agent_is_not_absent() {
    let refused = |seconds: u32, by_address: bool| {
        diagnostics(&json!({
            "absences": [{"agent_id": "c-S0", "hostname": "h", "kind": "lost",
                "cause": "disconnected", "connected": false, "since": 0}],
            "refused_agents": [{"agent_id": "c-S0", "reason": "why", "seconds": seconds,
                "by_address": by_address}],
        }))
    };
    check(refused(5, false), Problem, Kind::AgentRefused, "the leader refuses: S0 (h): why");
    check(refused(600, false), Problem, Kind::AgentAbsent, "it was refused 10 min ago (why)");
    check(refused(5, true), Problem, Kind::AgentAbsent, "from its address was refused 5 s ago");
}

#[test]
fn deactivated_agents_and_read_only_disks_are_notes() {
    let remedy = |action: Action, detail: &str| {
        json!([Remedy::new(RemedyTopic::Other, "c-S0", action.step("act")).because(detail.into())])
    };
    let agents = remedy(Action::ReactivateAgent { agent: "c-S0".to_owned() }, "h");
    let change = diagnostics(&json!({"deactivated_agents": agents}));
    check(change, Severity::Note, Kind::AgentDeactivated, "no new tasks or volumes: S0 (h)");
    let change =
        diagnostics(&json!({"read_only_disks": remedy(Action::Manual, "/d is read-only")}));
    check(change, Severity::Note, Kind::AgentDiskReadOnly, "cannot write: S0 /d is read-only");
}
