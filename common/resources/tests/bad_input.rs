//! Checks that invalid input is rejected with the index of the bad element, in a message of bounded
//! length without control characters.

use std::collections::BTreeSet;

use resources::cluster::capability::FrameworkCapability;
use resources::format::parse;
use resources::format::wire::ResourceForm;
use resources::operation::validate::{FrameworkCaller, InvalidOperation, ListField};
use resources::operation::{Operation, validate};
use resources::resource::Resource;
use resources::types::id::{AgentId, Principal};
use resources::types::role::Role;
use serde_json::{Value, json};

/// Maximum length of any error message, whatever it quotes.
const MESSAGE_CHARS_MAX: usize = 1000;

fn is_bounded_text(message: &str) -> bool {
    message.chars().count() <= MESSAGE_CHARS_MAX && !message.contains(char::is_control)
}

fn form(object: &Value) -> ResourceForm {
    serde_json::from_value(object.clone()).unwrap_or_else(|error| panic!("{object}: {error}"))
}

/// Checks that `object` is rejected at index 1 of a list, after a valid one.
#[track_caller]
fn assert_rejected(object: &Value, expected: &str) {
    let good = json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}});
    let list = validate::resources(ListField::Resources, [form(&good), form(object)]);
    let message = list.expect_err("refused").to_string();
    assert!(message.starts_with("resources[1]: ") && message.contains(expected), "{message}");
    assert!(is_bounded_text(&message), "{message}");
}

fn cpus(more: &Value) -> Value {
    let mut object = json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}});
    let more = more.as_object().expect("an object").clone();
    object.as_object_mut().expect("an object").extend(more);
    object
}

fn volume(id: &str, path: &str) -> Value {
    json!({
        "name": "disk", "type": "SCALAR", "scalar": {"value": 8},
        "reservations": [{"type": "DYNAMIC", "role": "ads", "principal": "ops"}],
        "disk": {
            "persistence": {"id": id, "principal": "ops"},
            "volume": {"container_path": path, "mode": "RW"},
        },
    })
}

#[test]
fn amounts() {
    for (value, expected) in [
        (json!("NaN"), "scalar NaN is no amount"),
        (json!("inf"), "scalar inf is no amount"),
        (json!("-Infinity"), "scalar -inf is no amount"),
        (json!(1e300), "scalar 1e300 is no amount"),
        (json!("1e300"), "scalar 1e300 is no amount"),
        (json!(-1e300), "scalar -1e300 is no amount"),
        (json!(-1), "scalar -1 is negative"),
        (json!(-0.0001), "scalar -0.0001 is negative, or rounds to nothing"),
        (json!(0.0004), "scalar 0.0004 is negative, or rounds to nothing"),
        (json!(1e-300), "scalar 1e-300 is negative, or rounds to nothing"),
    ] {
        assert_rejected(&cpus(&json!({"scalar": {"value": value}})), expected);
    }
    assert_rejected(&json!({"name": "cpus", "type": "SCALAR"}), "needs 'scalar'");
    assert_rejected(&cpus(&json!({"set": {"item": ["a"]}})), "no 'ranges' or 'set'");
}

#[test]
fn ranges_and_sets() {
    let ports = |pairs: &[(u64, u64)]| {
        let list = pairs.iter().map(|(begin, end)| json!({"begin": begin, "end": end}));
        json!({"name": "ports", "type": "RANGES", "ranges": {"range": list.collect::<Vec<_>>()}})
    };
    assert_rejected(&ports(&[(1, 5), (3, 8)]), "ranges 1-5 and 3-8 overlap");
    assert_rejected(&ports(&[(7, 8), (1, 7)]), "ranges 1-7 and 7-8 overlap");
    assert_rejected(&ports(&[(1, 2), (1, 2)]), "overlap");
    assert_rejected(&ports(&[(0, u64::MAX), (u64::MAX, u64::MAX)]), "overlap");
    assert_rejected(&ports(&[(9, 4)]), "range 9-4 ends before it begins");
    let item = "x".repeat(300);
    assert_rejected(
        &json!({"name": "zones", "type": "SET", "set": {"item": [item, item]}}),
        "… (300 bytes)' twice",
    );
}

#[test]
fn ids() {
    for (id, expected) in [
        ("", "id is empty"),
        (".", "'.' is not an id"),
        ("..", "'..' is not an id"),
        ("a/b", "invalid character '/'"),
        ("../../etc", "invalid character '/'"),
        ("a\\b", "invalid character '\\\\'"),
        ("a\0b", "id 'a\\0b' holds the invalid character '\\0'"),
        ("a\nb", "invalid character '\\n'"),
        (&"x".repeat(300), "id has 300 bytes, more than 255"),
        (&"/".repeat(255), "… (255 bytes)'"),
    ] {
        assert_rejected(&volume(id, "data"), expected);
        assert!(is_bounded_text(&AgentId::parse(id).unwrap_err().to_string()));
    }
}

#[test]
fn roles() {
    for (role, expected) in [
        ("", "role is empty"),
        ("*", "role \"*\" cannot be reserved"),
        ("/ads", "slash at its start or end"),
        ("ads/", "slash at its start or end"),
        ("a//b", "two in a row"),
        (".", "component of dots only"),
        ("a/../b", "component of dots only"),
        ("a/*", "the component '*'"),
        ("-a", "starts with '-'"),
        ("a/-b", "starts with '-'"),
        ("a b", "white space"),
        ("a\tb", "white space"),
        ("a\u{7f}", "control character"),
        ("a\0b", "control character"),
        (&"r".repeat(201), "role has 201 bytes, more than 200"),
        (&format!("{}/", "r".repeat(199)), "… (200 bytes)'"),
    ] {
        assert_rejected(
            &cpus(&json!({"reservations": [{"type": "DYNAMIC", "role": role}]})),
            expected,
        );
        assert_rejected(&cpus(&json!({"role": role, "reservation": {}})), expected);
    }
    assert_rejected(&cpus(&json!({"allocation_info": {"role": "a b"}})), "white space");
}

#[test]
fn formats_may_not_be_mixed() {
    let stack = |more: Value| {
        let mut object = cpus(&json!({"reservations": [{"type": "DYNAMIC", "role": "ads"}]}));
        object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        object
    };
    assert_rejected(
        &stack(json!({"role": "web"})),
        "'role' is 'web', but 'reservations' says 'ads'",
    );
    assert_rejected(&stack(json!({"role": "ads"})), "must both be set, or neither");
    assert_rejected(&stack(json!({"reservation": {}})), "must both be set, or neither");
    assert_rejected(
        &stack(json!({"role": "ads", "reservation": {"principal": "x"}})),
        "principals in 'reservation' and 'reservations' differ",
    );
    let two = json!([{"type": "STATIC", "role": "eng"}, {"type": "DYNAMIC", "role": "eng/db"}]);
    assert_rejected(&cpus(&json!({"reservations": two, "role": "eng/db"})), "beside refined");
    assert_rejected(
        &cpus(&json!({"role": "ads", "reservation": {"type": "DYNAMIC"}})),
        "belongs into",
    );
    let unrelated = json!([{"type": "STATIC", "role": "eng"}, {"type": "DYNAMIC", "role": "web"}]);
    assert_rejected(
        &cpus(&json!({"reservations": unrelated})),
        "'web' of a refined reservation is not below",
    );
}

#[track_caller]
fn assert_invalid(operation: &Operation, location: Option<(ListField, usize)>, expected: &str) {
    let result = validate::operation(operation, Some(&Principal::new("ops")));
    let error = result.expect_err("refused");
    let message = error.to_string();
    assert_eq!(error.location(), location, "{message}");
    assert!(message.contains(expected), "{message}");
    assert!(!matches!(error.reason(), InvalidOperation::Element { .. }));
    assert!(is_bounded_text(&message), "{message}");
}

fn resource(object: &Value) -> Resource {
    Resource::try_from(form(object)).expect("a resource")
}

#[test]
fn the_bad_element_of_an_operation_is_named() {
    let good = || resource(&volume("v0", "data"));
    let nested = format!("{}/{}", "x".repeat(300), "y".repeat(300));
    for path in ["", "/abs", "a/b", "..", ".", "a\0b", &"x".repeat(300), &nested] {
        let volumes = vec![good(), resource(&volume("v1", path))];
        let expected = "volumes[1]: container path '";
        assert_invalid(&Operation::Create { volumes }, Some((ListField::Volumes, 1)), expected);
    }
    let volumes = vec![good(), resource(&volume("v1", "data")), resource(&volume("v0", "else"))];
    let expected = "volumes[2]: persistence ID 'v0' is not unique";
    assert_invalid(&Operation::Create { volumes }, Some((ListField::Volumes, 2)), expected);
    assert_invalid(&Operation::Destroy { volumes: Vec::new() }, None, "no resources are given");

    let reserved = |principal: &str| {
        let stack = json!([{"type": "DYNAMIC", "role": "ads", "principal": principal}]);
        resource(&cpus(&json!({"reservations": stack})))
    };
    let location = Some((ListField::Resources, 1));
    let resources = vec![reserved("ops"), reserved(&"p".repeat(5000))];
    let reserve = Operation::Reserve { resources, source: Vec::new() };
    assert_invalid(&reserve, location, "resources[1]: reservation of cpus");
    let resources = vec![reserved("ops"), resource(&cpus(&json!({})))];
    assert_invalid(
        &Operation::Unreserve { resources },
        location,
        "resources[1]: resource cpus:1 is not dyn",
    );
    let source = vec![resource(&cpus(&json!({"allocation_info": {"role": "ads"}})))];
    let reserve = Operation::Reserve { resources: vec![reserved("ops")], source };
    assert_invalid(&reserve, None, "differ in more than their reservations");
}

#[test]
fn framework_errors_name_the_element() {
    let ads = Role::parse("ads").unwrap();
    let (roles, capabilities) = (BTreeSet::from([ads.clone()]), BTreeSet::new());
    let caller = FrameworkCaller {
        principal: Some(&Principal::new("ops")),
        roles: &roles,
        allocation_role: &ads,
        capabilities: &capabilities,
    };
    let check = |operation: Operation, caller: &FrameworkCaller<'_>, expected: &str| {
        let result = validate::framework_operation(&operation, caller);
        let message = result.map_or_else(|error| error.to_string(), |()| "ok".to_owned());
        assert!(message.contains(expected) && is_bounded_text(&message), "{message}");
    };
    let reserved = |role: &str| {
        let stack = json!([{"type": "DYNAMIC", "role": role, "principal": "ops"}]);
        resource(&cpus(&json!({"reservations": stack})))
    };
    let reserve = |role: &str| Operation::Reserve {
        resources: vec![reserved("ads"), reserved(role)],
        source: Vec::new(),
    };
    check(reserve("ads"), &caller, "resources[0]: resource cpus");
    check(reserve("ads"), &caller, "is not allocated to a role of the framework");
    check(reserve("ads").allocated_to(&ads), &caller, "ok");
    check(reserve("web").allocated_to(&ads), &caller, "resources[1]: ");
    check(reserve("web").allocated_to(&ads), &caller, "'ads' but reserved for another");
    let web = Role::parse("web").unwrap();
    check(reserve("web").allocated_to(&web), &caller, "'web', which the framework does not have");
    let both = BTreeSet::from([ads.clone(), web.clone()]);
    let other = FrameworkCaller { roles: &both, ..caller };
    check(reserve("web").allocated_to(&web), &other, "'web', not to 'ads' of the offer");
    let (resources, source) = (vec![reserved("ads")], vec![reserved("ads").pop_reservation()]);
    let re_reserve = Operation::Reserve { resources, source }.allocated_to(&ads);
    check(re_reserve, &caller, "'source' of RESERVE is not implemented");

    let shared = Resource { shared: true, ..resource(&volume("v1", "data")) };
    let create = Operation::Create { volumes: vec![shared] }.allocated_to(&ads);
    check(create.clone(), &caller, "needs the framework capability SHARED_RESOURCES");
    let sharing = BTreeSet::from([FrameworkCapability::SharedResources]);
    check(create, &FrameworkCaller { capabilities: &sharing, ..caller }, "ok");
}

#[test]
fn agent_flag_errors_are_truncated() {
    let long = "x".repeat(9_999);
    let digits = "9".repeat(400);
    for text in
        [&long, &format!("{long}:{long}"), &format!("cpus:{digits}"), "cpus:1e300", "a(b:\u{1}"]
    {
        let message = parse::resources_text(text, &Role::star()).unwrap_err().to_string();
        assert!(is_bounded_text(&message), "{message}");
    }
    let message = parse::attributes(&format!("a:{digits}e-100")).unwrap_err().to_string();
    assert!(is_bounded_text(&message), "{message}");
    assert!(is_bounded_text(&parse::duration(&long).unwrap_err().to_string()));
}
