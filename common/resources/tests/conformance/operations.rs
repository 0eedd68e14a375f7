//! Maps the operation of each case to calls of the crate.

use resources::cluster::compatibility;
use resources::format::parse;
use resources::format::wire::{Format, ResourceForm};
use resources::operation::conversion::apply_checkpointed;
use resources::resource::quantity::{Limits, Quantities};
use resources::resource::value::Scalar;
use resources::resource::volume_path::volume_path;
use resources::resource::{Resource, reservation_ancestor};
use resources::set::Resources;
use resources::types::role::Role;
use serde_json::{Value, json};

use crate::classes::ErrorClass;
use crate::compare::{Outcome, amounts, check_eq, check_set_eq, set, sort_elements};
use crate::decode::{
    attribute_form, attributes, expected_bool, form, reservation, resource, role, round_numbers,
    text, value_form,
};

/// Runs one case.
pub(crate) fn run(operation: &str, input: &Value, expect: &Value) -> Outcome {
    match operation {
        "add" | "subtract" | "contains" | "equal" => run_binary(operation, input, expect),
        "quantities_parse"
        | "quantities_from"
        | "quantities_add"
        | "quantities_subtract"
        | "quantities_contains"
        | "resources_contain_quantities"
        | "limits_parse"
        | "limits_contain_limits"
        | "limits_contain_quantities"
        | "limits_subtract_quantities" => run_quantities(operation, input, expect),
        "parse"
        | "value_parse"
        | "attributes_parse"
        | "attributes_equal"
        | "role_validate"
        | "role_is_strict_subrole"
        | "role_ancestors" => run_text(operation, input, expect),
        "equal_resource" | "validate" | "upgrade" | "endpoint_form" | "downgrade"
        | "volume_path" => run_resource(operation, input, expect),
        "apply" | "apply_checkpointed" | "agent_additive_compatible" => {
            run_agent(operation, input, expect)
        }
        _ => run_set(operation, input, expect),
    }
}

fn run_binary(operation: &str, input: &Value, expect: &Value) -> Outcome {
    let (mut left, right) = (set(&input["left"])?, set(&input["right"])?);
    match operation {
        "add" => left.add_all(&right),
        "subtract" => left.subtract_all(&right),
        "contains" => return check_eq(&left.contains(&right), &expected_bool(expect)?),
        _ => return check_eq(&(left == right), &expected_bool(expect)?),
    }
    check_set_eq(&left, expect)
}

fn run_set(operation: &str, input: &Value, expect: &Value) -> Outcome {
    if operation == "expression" {
        return run_expression(&input["terms"], expect);
    }
    if operation == "repeat_add_subtract" {
        let (mut sum, delta) = (set(&input["start"])?, set(&input["delta"])?);
        let times = input["times"].as_u64().ok_or("case: times")?;
        (0..times).for_each(|_| sum.add_all(&delta));
        (0..times).for_each(|_| sum.subtract_all(&delta));
        return check_set_eq(&sum, expect);
    }
    if operation == "reservation_ancestor" {
        return run_ancestor(input, expect);
    }
    let given = set(&input["resources"])?;
    let unallocated = |r: &Resource| Resource { allocation_role: None, ..r.clone() };
    match operation {
        "build" => check_set_eq(&given, expect),
        "get_scalar" => {
            let expected = expect["value"].as_f64().and_then(Scalar::from_f64);
            check_eq(&given.scalar(text(&input["name"])?), &expected)
        }
        "to_unreserved" => check_set_eq(&given.map(Resource::to_unreserved), expect),
        "push_reservation" => {
            let reservation = reservation(&input["reservation"])?;
            check_set_eq(&given.map(|r| r.clone().push_reservation(reservation.clone())), expect)
        }
        "pop_reservation" => check_set_eq(&given.map(|r| r.clone().pop_reservation()), expect),
        "unallocate" => check_set_eq(&given.map(unallocated), expect),
        "unallocate_objects" => {
            let objects: Vec<Resource> = given.iter().map(unallocated).collect();
            check_eq(&json!(objects.len()), &expect["objects"])
        }
        "count" => check_eq(&json!(given.count(&resource(&input["resource"])?)), &expect["result"]),
        "filter" => check_set_eq(&filter(&given, input)?, expect),
        "stripped_scalars" => check_set_eq(&given.stripped_scalars(), expect),
        "names" => check_eq(&json!(given.kinds().keys().collect::<Vec<_>>()), &expect["names"]),
        "types" => {
            let kinds = given.kinds().into_iter().map(|(name, kind)| (name, kind.to_string()));
            check_eq(
                &Value::Object(kinds.map(|(n, k)| (n.into(), k.into())).collect()),
                &expect["types"],
            )
        }
        "reservations" => run_groups(&given, expect),
        "find" => run_find(&given, input, expect),
        "to_string" => {
            check_eq(&sort_elements(&given.to_string()), &sort_elements(text(&expect["text"])?))
        }
        "shrink_to_quantities" => {
            let target = Quantities::from(amounts(&input["target"])?);
            check_set_eq(&given.shrunk_to_quantities(&target), expect)
        }
        "shrink_to_limits" => {
            check_set_eq(&given.shrunk_to_limits(&Limits(amounts(&input["target"])?)), expect)
        }
        unknown => Err(format!("unknown operation {unknown}")),
    }
}

fn run_expression(terms: &Value, expect: &Value) -> Outcome {
    let mut sum = Resources::new();
    for term in terms.as_array().ok_or("case: terms")? {
        let operand = set(&term[1])?;
        match term[0].as_str() {
            Some("+") => sum.add_all(&operand),
            Some("-") => sum.subtract_all(&operand),
            sign => return Err(format!("case: sign {sign:?}")),
        }
    }
    check_set_eq(&sum, expect)
}

fn run_ancestor(input: &Value, expect: &Value) -> Outcome {
    let (left, right) = (set(&input["left"])?, set(&input["right"])?);
    let stack = |set: &Resources| set.iter().next().map(|r| r.reservations.clone());
    let (left_stack, right_stack) =
        (stack(&left).unwrap_or_default(), stack(&right).unwrap_or_default());
    let common = reservation_ancestor(&left_stack, &right_stack);
    let to_ancestor = |r: &Resource| Resource { reservations: common.to_vec().into(), ..r.clone() };
    check_set_eq(&left.map(to_ancestor), expect)
}

fn filter(given: &Resources, input: &Value) -> Result<Resources, String> {
    let role = || role(&input["arg"]);
    Ok(match text(&input["predicate"])? {
        "allocatable_to" => {
            let role = role()?;
            given.filter(|resource| resource.is_allocatable_to(&role))
        }
        "allocated_to_subtree" => {
            let role = role()?;
            given.filter(|resource| resource.is_allocated_below(&role))
        }
        "reserved" if input.get("arg").is_none_or(Value::is_null) => {
            given.filter(Resource::is_reserved)
        }
        "reserved" => given.reserved(&role()?),
        "unreserved" => given.unreserved(),
        "dynamically_reserved" => given.filter(Resource::is_dynamically_reserved),
        "refined" | "reservation_refined" => given.filter(Resource::is_refined),
        "need_checkpointing" => given.checkpointed(),
        "persistent_volume" | "persistent_volumes" => given.filter(Resource::is_persistent_volume),
        "revocable" => given.filter(|resource| resource.revocable),
        "non_revocable" => given.filter(|resource| !resource.revocable),
        "shared" => given.filter(|resource| resource.shared),
        "non_shared" => given.filter(|resource| !resource.shared),
        "scalar" | "scalars" => given.filter(|resource| resource.value.as_scalar().is_some()),
        "resource_provider" | "has_provider" => given.filter(|r| r.provider_id.is_some()),
        unknown => return Err(format!("unknown predicate {unknown}")),
    })
}

fn run_groups(given: &Resources, expect: &Value) -> Outcome {
    let groups = given.reservations();
    let expected = expect["groups"].as_object().ok_or("case: groups")?;
    check_eq(&groups.len(), &expected.len())?;
    expected.iter().try_for_each(|(role, list)| {
        let group = groups.iter().find(|(name, _)| name.as_str() == role);
        let (_, group) = group.ok_or_else(|| format!("no group {role}"))?;
        check_set_eq(group, &json!({ "resources": list }))
    })
}

fn run_find(given: &Resources, input: &Value, expect: &Value) -> Outcome {
    match (given.find(&set(&input["targets"])?), expect["resources"].is_null()) {
        (None, true) => Ok(()),
        (Some(found), false) => check_set_eq(&found, expect),
        (found, _) => Err(format!("got {found:?}")),
    }
}

fn run_resource(operation: &str, input: &Value, expect: &Value) -> Outcome {
    match operation {
        "equal_resource" => check_eq(
            &(resource(&input["left"])? == resource(&input["right"])?),
            &expected_bool(expect)?,
        ),
        "validate" => {
            match form(&input["resource"]) {
                // A form cannot hold an unknown source type, so its decoder refuses it.
                Err(error) if error.contains("expected one of `PATH`") => {
                    check_eq(&json!("DISK_SOURCE_TYPE"), &expect["error"])
                }
                form => compare_outcome(Resource::try_from(form?), expect, |_| Ok(())),
            }
        }
        "upgrade" => {
            compare_outcome(Resource::try_from(form(&input["resource"])?), expect, |upgraded| {
                check_eq(&upgraded.to_form(Format::Post), &Ok(form(&expect["resource"])?))
            })
        }
        "endpoint_form" => {
            let actual = resource(&input["resource"])?.to_form(Format::Endpoint);
            check_eq(&actual, &Ok(form(&expect["resource"])?))
        }
        "downgrade" => match resource(&input["resource"])?.to_form(Format::Pre) {
            Ok(actual) => check_eq(&actual, &form(&expect["resource"])?),
            Err(_) => check_eq(&"DOWNGRADE_REFINED", &text(&expect["error"])?),
        },
        _ => {
            let path = volume_path(text(&input["work_dir"])?, &resource(&input["volume"])?);
            check_eq(&path.as_deref(), &expect["path"].as_str())
        }
    }
}

fn run_text(operation: &str, input: &Value, expect: &Value) -> Outcome {
    match operation {
        "parse" => run_parse(input, expect),
        "value_parse" => compare_outcome(parse::value(text(&input["text"])?), expect, |parsed| {
            check_eq(&round_numbers(&value_form(&parsed)), &round_numbers(&expect["value"]))
        }),
        "attributes_parse" => {
            compare_outcome(parse::attributes(text(&input["text"])?), expect, |list| {
                let list: Vec<Value> =
                    list.iter().map(attribute_form).map(|v| round_numbers(&v)).collect();
                check_eq(&json!(list), &round_numbers(&expect["attributes"]))
            })
        }
        "attributes_equal" => {
            let [left, right] = ["left", "right"].map(|side| attributes(&input[side]));
            check_eq(&compatibility::equal_attributes(&left?, &right?), &expected_bool(expect)?)
        }
        "role_validate" => compare_outcome(Role::parse(text(&input["role"])?), expect, |_| Ok(())),
        "role_is_strict_subrole" => {
            let below = role(&input["role"])?.is_strict_subrole_of(&role(&input["of"])?);
            check_eq(&below, &expected_bool(expect)?)
        }
        _ => {
            let ancestors: Vec<String> =
                role(&input["role"])?.ancestors().map(String::from).collect();
            check_eq(&json!(ancestors), &expect["roles"])
        }
    }
}

/// Parses like an agent's flag: as a JSON array if possible, otherwise as text.
fn run_parse(input: &Value, expect: &Value) -> Outcome {
    let source = text(&input["text"])?;
    let default_role = match input.get("default_role") {
        Some(name) => role(name)?,
        None => Role::star(),
    };
    let read = |set: Resources| check_set_eq(&set, expect);
    let Ok(Value::Array(objects)) = serde_json::from_str(source) else {
        return compare_outcome(parse::resources_text(source, &default_role), expect, read);
    };
    match serde_json::from_value::<Vec<ResourceForm>>(Value::Array(objects.clone())) {
        Ok(forms) if objects.iter().all(Value::is_object) => {
            compare_outcome(parse::resources_forms(forms, &default_role), expect, read)
        }
        _ if expect["error"] == "ANY_PARSE" => Ok(()),
        _ => check_eq(&"JSON_FORMAT", &expect["error"].as_str().unwrap_or("success")),
    }
}

fn run_agent(operation: &str, input: &Value, expect: &Value) -> Outcome {
    match operation {
        "apply" => {
            let before = set(&input["total"])?;
            let mut total = before.clone();
            let single = [input["operation"].clone()];
            let sequence = input["operation"]["sequence"].as_array();
            let mut outcome = Ok(());
            for wire in sequence.map_or(&single[..], Vec::as_slice) {
                let unchanged = total.clone();
                let Some(operation) = crate::decode::operation(wire)? else { continue };
                outcome = total.apply(&operation);
                if outcome.is_err() {
                    check_eq(&total, &unchanged)?;
                    break;
                }
            }
            compare_outcome(outcome, expect, |()| check_set_eq(&total, expect))
        }
        "apply_checkpointed" => {
            let (declared, checkpointed) =
                (set(&input["resources"])?, set(&input["checkpointed"])?);
            let total = apply_checkpointed(&declared, &checkpointed);
            compare_outcome(total, expect, |total| check_set_eq(&total, expect))
        }
        _ => {
            let (old, new) = (&input["old"], &input["new"]);
            let compatible = compatibility::additive_resources(
                &set(&old["resources"])?,
                &set(&new["resources"])?,
            );
            let [old, new] = [old, new].map(|side| attributes(&side["attributes_text"]));
            let compatible = compatible.and(compatibility::additive_attributes(&old?, &new?));
            check_eq(&json!(compatible.is_ok()), &expect["ok"])
        }
    }
}

fn run_quantities(operation: &str, input: &Value, expect: &Value) -> Outcome {
    let amounts_of = |key: &str| amounts(&input[key]);
    let quantities_of = |key: &str| amounts(&input[key]).map(Quantities::from);
    let expected = |key: &str| amounts(&expect[key]);
    match operation {
        "quantities_parse" => {
            compare_outcome(Quantities::parse(text(&input["text"])?), expect, |parsed| {
                check_eq(&parsed.into(), &expected("quantities")?)
            })
        }
        "limits_parse" => compare_outcome(Limits::parse(text(&input["text"])?), expect, |parsed| {
            check_eq(&parsed.0, &expected("limits")?)
        }),
        "quantities_from" => {
            let sums = Quantities::from(&set(&input["resources"])?);
            check_eq(&sums.into(), &expected("quantities")?)
        }
        "quantities_add" | "quantities_subtract" => {
            let (mut left, right) = (quantities_of("left")?, quantities_of("right")?);
            if operation == "quantities_add" {
                left.add(&right)
            } else {
                left.subtract(&right)
            }
            check_eq(&left.into(), &expected("quantities")?)
        }
        "quantities_contains" => check_eq(
            &quantities_of("left")?.contains(&quantities_of("right")?),
            &expected_bool(expect)?,
        ),
        "resources_contain_quantities" => {
            let sums = Quantities::from(&set(&input["resources"])?);
            check_eq(&sums.contains(&quantities_of("quantities")?), &expected_bool(expect)?)
        }
        "limits_contain_limits" => {
            let (left, right) = (Limits(amounts_of("left")?), Limits(amounts_of("right")?));
            check_eq(&left.contains(&right), &expected_bool(expect)?)
        }
        "limits_contain_quantities" => {
            let limits = Limits(amounts_of("limits")?);
            check_eq(
                &limits.contains_quantities(&quantities_of("quantities")?),
                &expected_bool(expect)?,
            )
        }
        _ => {
            let mut limits = Limits(amounts_of("limits")?);
            limits.subtract(&quantities_of("quantities")?);
            check_eq(&limits.0, &expected("limits")?)
        }
    }
}

/// Compares success with success, and an error by its class.
fn compare_outcome<T, E: ErrorClass + std::fmt::Debug>(
    result: Result<T, E>,
    expect: &Value,
    success: impl FnOnce(T) -> Outcome,
) -> Outcome {
    let expected_error = expect.get("error").and_then(Value::as_str);
    match (result, expected_error) {
        (Ok(value), None) if expect["ok"] != json!(false) => success(value),
        (Ok(_), expected) => Err(format!("succeeded, expected {expected:?}")),
        (Err(_), Some("ANY_PARSE")) => Ok(()),
        (Err(error), Some(expected)) if error.class() == expected => Ok(()),
        (Err(error), expected) => {
            Err(format!("failed with {} ({error:?}), expected {expected:?}", error.class()))
        }
    }
}
