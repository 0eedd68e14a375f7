//! Tests the status, text, headers and JSON form of every error.

use agent_protocol::message::Retry;
use resources::operation::Operation;
use resources::resource::Resource;
use resources::types::id::{LogIndex, Principal, Seq, VolumeId};
use resources::types::role::Role;
use serde_json::{Value, json};

use super::*;
use crate::auth::{Acls, Authorizer, Viewer};
use crate::state::Message;
use crate::state::command::rejection::{RegistrationRefusal, Rejection};
use crate::state::operations::idempotency::{IdempotencyKey, KeyQuota};

fn agent_id() -> AgentId {
    AgentId::parse("c-S0").unwrap()
}

fn operation_id() -> OperationId {
    OperationId::parse("3-7").unwrap()
}

fn rejected(rejection: Rejection) -> ApiError {
    let authorizer = Authorizer::default();
    ApiError::Rejected(Box::new(RejectionError::new(rejection, &Viewer::new(&authorizer, None))))
}

fn resource(text: &str) -> Vec<Resource> {
    let parsed = resources::format::parse::resources_text(text, &Role::star()).unwrap();
    parsed.iter().cloned().collect()
}

fn check(failure: &ApiError, status: u16, text: &str, header: Option<(&str, &str)>) {
    let response = failure.clone().into_response(ErrorFormat::Text);
    assert_eq!(response.status().as_u16(), status, "{failure:?}");
    assert_eq!(failure.reason() == ErrorReason::Internal, status == 500, "{failure:?}");
    assert!(failure.text().contains(text), "{}", failure.text());
    if let Some((name, value)) = header {
        assert_eq!(response.headers()[name].to_str().unwrap(), value, "{failure:?}");
    }
}

/// Returns rejections with their expected status and a fragment of their text.
fn rejections() -> Vec<(Rejection, u16, &'static str)> {
    let (agent_id, operation_id) = (agent_id(), operation_id());
    let id = || agent_id.clone();
    let (role, volume_id) = (Role::parse("a").unwrap(), VolumeId::parse("v").unwrap());
    let volume = || Box::new(resource("disk(a):5").remove(0));
    let key = IdempotencyKey::parse("k").unwrap();
    let quota = KeyQuota::Cluster;
    let what = Message::Verbatim("w".to_owned());
    let invalid = Rejection::Invalid {
        agent_id: id(),
        operation: "RESERVE".to_owned(),
        reason: Message::Verbatim("why".to_owned()),
    };
    let member = Rejection::Member { position: 3, rejection: Box::new(invalid.clone()) };
    let full = Rejection::KeyTableFull { quota, keys: 9, keys_max: 9, bytes: 1, bytes_max: 100 };
    vec![
        (Rejection::UnknownAgent { agent_id: id() }, 400, "No agent found with specified ID"),
        (invalid, 400, "Invalid RESERVE operation on agent c-S0: why"),
        (
            Rejection::VolumeExists { agent_id: id(), role, volume_id, existing: volume() },
            400,
            "agent c-S0: Persistence ID 'v' is not unique: there is disk",
        ),
        (
            Rejection::VolumesNotFound {
                agent_id: id(),
                volumes: resource("disk(a):9"),
                available: resource("disk(a):5"),
            },
            400,
            "Persistent volumes not found on agent c-S0: ",
        ),
        (
            Rejection::Insufficient {
                agent_id: id(),
                wanted: resource("cpus:2"),
                available: resource("cpus:1;mem:3"),
                blocked_by: vec![operation_id.clone()],
                volumes: Vec::new(),
                tasks: Vec::new(),
            },
            409,
            "cpus:1; mem:3 does not contain cpus:2; held by unconfirmed operations 3-7",
        ),
        (
            Rejection::SharesRemain { agent_id: id(), volume: volume(), shares: 2 },
            409,
            "2 more shares",
        ),
        (Rejection::Overloaded { agent_id: id(), pending: 4096 }, 503, "4096 unconfirmed orders"),
        (
            Rejection::Regressed { agent_id: id(), applied_seq: Seq(1), confirmed_seq: Seq(2) },
            409,
            "Agent c-S0 is at order 1",
        ),
        (Rejection::Diverged { agent_id: id() }, 409, "c-S0"),
        (Rejection::VersionMismatch { agent_id: id(), wanted: 3, found: 4 }, 412, "version 4"),
        (Rejection::DuplicateOperation { operation_id }, 409, "3-7"),
        (Rejection::KeyReused { key, index: LogIndex(5) }, 422, "'k'"),
        (full, 429, "9 keys"),
        (Rejection::TooLarge { bytes: 9, bytes_max: 8 }, 413, "9 bytes"),
        (Rejection::TransactionSize { operations: 0 }, 400, "1 to 1024"),
        (member, 400, "Operation 3 of the transaction: Invalid RESERVE operation on agent c-S0"),
        (
            Rejection::NeverIssued { agent_id: id(), upto: Seq(2), given: Seq(1) },
            409,
            "reports order 2",
        ),
        (Rejection::Registration(RegistrationRefusal::DigestMismatch), 409, "digest"),
        (Rejection::Fault { index: LogIndex(5), what }, 500, "Fault at index 5"),
    ]
}

#[test]
fn rejections_have_status_and_text() {
    for (rejection, status, text) in rejections() {
        let header = matches!(status, 503 | 429).then_some(("retry-after", "1"));
        check(&rejected(rejection), status, text, header);
    }
    assert_eq!(RegistrationRefusal::NoCluster.retry(), Retry::Later);
}

#[test]
fn api_errors_have_status_text_and_headers() {
    let realm = ApiError::Unauthenticated(Realm::Readwrite);
    let challenge = ("www-authenticate", "Basic realm=\"mesos-master-readwrite\"");
    check(&realm, 401, "401 Unauthorized.", Some(challenge));
    check(&ApiError::Forbidden("x may not".to_owned()), 403, "403 Forbidden: x may not", None);
    let method = ApiError::MethodNotAllowed { allowed: &[Method::POST], received: Method::GET };
    let text = "405 Method Not Allowed. Expecting one of { 'POST' }, but received 'GET'.";
    check(&method, 405, text, Some(("allow", "POST")));
    let location = "//h:1/master/x".to_owned();
    check(&ApiError::Redirect { location }, 307, "", Some(("location", "//h:1/master/x")));
    check(&ApiError::NoLeader, 503, "No leader elected", Some(("retry-after", "1")));
    check(&ApiError::DiskFull, 507, "only calls that free", Some(("retry-after", "1")));
    check(&ApiError::Quarantined, 503, "is being rebuilt", Some(("retry-after", "1")));
    check(&ProposeFailure::NoLeader.into(), 503, "No leader elected", None);
    let retry_after = Duration::from_millis(1200);
    let overloaded = ProposeFailure::Overloaded { retry_after }.into();
    check(&overloaded, 503, "", Some(("retry-after", "2")));
    let unknown = ProposeFailure::Unknown { operation_id: Some(operation_id()) }.into();
    check(&unknown, 504, "unknown", Some(("holdfast-operation-id", "3-7")));
    check(&ApiError::TooLarge { bytes_max: 8 }, 413, "8 bytes", None);
    check(&ApiError::NotAcceptable, 406, "", None);
    check(&ApiError::UnsupportedMediaType, 415, "", None);
    check(&ApiError::Internal("secret".to_owned()), 500, "500 Internal Server Error.", None);
    let member = ApiError::InTransaction { position: 4, failure: Box::new(ApiError::NoLeader) };
    let text = "Operation 4 of the transaction: No leader elected";
    check(&member, 503, text, Some(("retry-after", "1")));
}

fn report(failure: &ApiError) -> Value {
    serde_json::to_value(failure.to_body()).unwrap()
}

#[test]
fn the_json_form_has_every_key() {
    let rejection = Rejection::Insufficient {
        agent_id: agent_id(),
        wanted: resource("cpus:2"),
        available: Vec::new(),
        blocked_by: vec![operation_id()],
        volumes: Vec::new(),
        tasks: Vec::new(),
    };
    let hint = rejection.hint();
    let expected = json!({
        "code": "FailedPrecondition",
        "message": "Agent c-S0 has no such resources; wanted cpus:2; held by unconfirmed \
            operations 3-7",
        "agent_id": "c-S0", "wanted": ["cpus:2"], "available": [],
        "blocked_by": ["operation 3-7"], "hint": hint,
    });
    assert_eq!(report(&rejected(rejection)), expected);
    let element = report(&ApiError::bad_element("wrong", 2));
    assert_eq!((&element["index"], &element["code"]), (&json!(2), &json!("InvalidArgument")));
}

/// Every error names its object, the wanted and available amounts, and the next step.
#[test]
fn u02_each_json_error_has_details_and_a_hint() {
    for (rejection, _, _) in rejections() {
        let report = report(&rejected(rejection.clone()));
        for key in ["code", "message", "hint"] {
            assert!(!report[key].as_str().unwrap().is_empty(), "{key} of {rejection:?}");
        }
        assert_ne!(report["message"], "internal error");
        for key in ["wanted", "available", "blocked_by"] {
            assert!(report[key].is_array(), "{key} of {rejection:?}");
        }
        let about_agent = rejection.agent_id().map(ToString::to_string);
        assert_eq!(report["agent_id"].as_str().map(str::to_owned), about_agent);
    }
    let hints = report(&ApiError::Forbidden(String::new()));
    assert!(hints["hint"].as_str().unwrap().contains("administrator"));
}

/// Errors do not reveal anything that the caller may not view (Z03).
#[test]
fn z03_errors_omit_hidden_resources() {
    let acls = r#"{"view_roles":[{"principals":{"type":"ANY"},"roles":{"type":"NONE"}}]}"#;
    let authorizer = Authorizer::new(Acls::parse(acls).unwrap());
    let principal = Principal::new("v");
    let viewer = Viewer::new(&authorizer, Some(&principal));
    let secret = || resource("disk(zz-secret):12345");
    let agent_id = agent_id();
    for rejection in [
        Rejection::Insufficient {
            agent_id: agent_id.clone(),
            wanted: resource("disk:1"),
            available: secret(),
            blocked_by: vec![operation_id()],
            volumes: secret(),
            tasks: Vec::new(),
        },
        Rejection::VolumeExists {
            agent_id: agent_id.clone(),
            role: Role::parse("a").unwrap(),
            volume_id: VolumeId::parse("v").unwrap(),
            existing: Box::new(secret().remove(0)),
        },
        Rejection::VolumesNotFound { agent_id, volumes: resource("disk:1"), available: secret() },
    ] {
        let refused = ApiError::Rejected(Box::new(RejectionError::new(rejection, &viewer)));
        let shown = format!("{} {}", refused.text(), report(&refused));
        for word in ["zz-secret", "12345", "3-7"] {
            assert!(!shown.contains(word), "{shown}");
        }
    }
}

#[test]
fn tasks_are_named_to_a_principal_whose_rule_covers_all_users() {
    let acls = r#"{"permissive": false, "view_tasks": [
        {"principals": {"values": ["all"]}, "users": {"type": "ANY"}},
        {"principals": {"values": ["some"]}, "users": {"values": ["ads"]}}]}"#;
    let authorizer = Authorizer::new(Acls::parse(acls).unwrap());
    let (framework_id, task_id) = ("f".parse().unwrap(), "db-0".parse().unwrap());
    let tasks = vec![crate::state::TaskName { framework_id, task_id }];
    let in_use = Rejection::VolumesInUse { agent_id: agent_id(), volumes: Vec::new(), tasks };
    for (name, is_named) in [("all", true), ("some", false), ("none", false)] {
        let principal = Principal::new(name);
        let error =
            RejectionError::new(in_use.clone(), &Viewer::new(&authorizer, Some(&principal)));
        assert_eq!(error.text().contains("db-0"), is_named, "{name}");
    }
}

#[test]
fn volumes_in_use_are_reported_for_the_rejected_operation() {
    let volume = || Box::new(resource("disk(a):5").remove(0));
    let destroy = Operation::Destroy { volumes: vec![*volume()] };
    let grow = Operation::Grow { volume: volume(), addition: volume() };
    let in_use =
        Rejection::VolumesInUse { agent_id: agent_id(), volumes: Vec::new(), tasks: Vec::new() };
    let second = Rejection::Member { position: 1, rejection: Box::new(in_use.clone()) };
    for (rejection, name) in [(in_use, "DESTROY"), (second, "GROW_VOLUME")] {
        let mut failure = rejected(rejection);
        if let ApiError::Rejected(error) = &mut failure {
            error.name_operation([&destroy, &grow]);
        }
        check(&failure, 400, &format!("Invalid {name} operation on agent c-S0: Persistent"), None);
    }
}
