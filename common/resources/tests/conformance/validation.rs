//! Runs the operation groups of `validation.json`, both as operator calls and within an ACCEPT. The
//! checks run in order: format, rules, agent capabilities, volumes, amounts. Cases that fail only
//! on authorization are reported as skipped; the groups `acl`, `accept` and `http-request` run end
//! to end.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use resources::cluster::capability::{AgentCapability, FrameworkCapability};
use resources::format::wire::ResourceForm;
use resources::operation::validate::{FrameworkCaller, ListField};
use resources::operation::{Operation, validate};
use resources::resource::Resource;
use resources::resource::value::Scalar;
use resources::set::Resources;
use resources::types::id::Principal;
use resources::types::role::Role;
use serde::Deserialize;
use serde_json::Value;

use crate::classes::ErrorClass;
use crate::{frameworks, print_report, read_suite};

#[derive(Deserialize)]
struct Suite {
    cases: Vec<Value>,
}

#[derive(Deserialize)]
struct Case {
    id: String,
    group: String,
    agent: Agent,
    operation: Value,
    operator: Option<Block>,
    scheduler: Option<Block>,
}

#[derive(Deserialize)]
struct Agent {
    capabilities: BTreeSet<AgentCapability>,
    total: Vec<ResourceForm>,
    #[serde(default)]
    used: Vec<Used>,
}

#[derive(Deserialize)]
struct Used {
    resources: Vec<ResourceForm>,
}

#[derive(Deserialize)]
struct Block {
    principal: Option<Principal>,
    authorized: bool,
    #[serde(default)]
    roles: BTreeSet<Role>,
    #[serde(default)]
    capabilities: BTreeSet<FrameworkCapability>,
    allocation_role: Option<Role>,
    #[serde(default)]
    offer: Vec<ResourceForm>,
    expect: Expect,
}

#[derive(Deserialize)]
struct Expect {
    http_status: Option<u16>,
    operation_state: Option<String>,
    error: Option<String>,
}

/// The operation groups. Other groups are only counted.
const GROUPS: [&str; 7] =
    ["reserve", "reserve-update", "unreserve", "create", "destroy", "grow", "shrink"];

/// The crate's result: the error class, if any, and whether it concerns amounts.
enum Verdict {
    Accepted,
    Invalid(&'static str),
    Unavailable(&'static str),
}

type ClassName = &'static str;

fn class<E: ErrorClass>(error: E) -> ClassName {
    error.class()
}

fn list(name: ListField, value: &Value) -> Result<Vec<Resource>, ClassName> {
    let forms: Vec<ResourceForm> = match value {
        Value::Null => Vec::new(),
        list => serde_json::from_value(list.clone()).map_err(|_| "JSON_FORMAT")?,
    };
    validate::resources(name, forms).map_err(|element| element.reason.class())
}

fn resource(value: &Value) -> Result<Resource, ClassName> {
    let form: ResourceForm = serde_json::from_value(value.clone()).map_err(|_| "JSON_FORMAT")?;
    Resource::try_from(form).map_err(class)
}

fn operation(wire: &Value) -> Result<Operation, ClassName> {
    let volumes = |key: &str| list(ListField::Volumes, &wire[key]["volumes"]);
    let resources = |key: &str| list(ListField::Resources, &wire[key]["resources"]);
    Ok(match wire["type"].as_str().unwrap_or_default() {
        "RESERVE" => Operation::Reserve {
            resources: resources("reserve")?,
            source: list(ListField::Source, &wire["reserve"]["source"])?,
        },
        "UNRESERVE" => Operation::Unreserve { resources: resources("unreserve")? },
        "CREATE" => Operation::Create { volumes: volumes("create")? },
        "DESTROY" => Operation::Destroy { volumes: volumes("destroy")? },
        "GROW_VOLUME" => Operation::Grow {
            volume: resource(&wire["grow_volume"]["volume"])?.into(),
            addition: resource(&wire["grow_volume"]["addition"])?.into(),
        },
        "SHRINK_VOLUME" => Operation::Shrink {
            volume: resource(&wire["shrink_volume"]["volume"])?.into(),
            subtract: wire["shrink_volume"]["subtract"]["value"]
                .as_f64()
                .and_then(Scalar::from_f64)
                .ok_or("JSON_FORMAT")?,
        },
        unknown => panic!("unknown operation type {unknown}"),
    })
}

fn set(forms: &[ResourceForm], allocation: Option<&Role>) -> Resources {
    let read = |form: &ResourceForm| {
        let resource = Resource::try_from(form.clone()).expect("the case's own resources");
        Resource { allocation_role: allocation.cloned().map(Box::new), ..resource }
    };
    forms.iter().map(read).collect()
}

impl Case {
    /// Runs the checks common to both paths: agent capabilities and volumes.
    fn check_agent(&self, operation: &Operation) -> Result<(), ClassName> {
        validate::agent_capabilities(operation, &self.agent.capabilities).map_err(class)?;
        let total = set(&self.agent.total, None);
        operation.clone().unallocated().volume_conflict(&total, &self.used()).map_err(class)
    }
    fn used(&self) -> Resources {
        let mut used = Resources::new();
        for task in &self.agent.used {
            used.add_all(&set(&task.resources, None));
        }
        used
    }
    fn operator(&self, block: &Block) -> Verdict {
        let valid = operation(&self.operation).and_then(|operation| {
            validate::operation(&operation, block.principal.as_ref()).map_err(class)?;
            self.check_agent(&operation)?;
            Ok(operation)
        });
        let total = set(&self.agent.total, None);
        check_amounts(valid, &mut total.available(&self.used()))
    }
    fn scheduler(&self, block: &Block) -> Verdict {
        let offered = block.allocation_role.as_ref().expect("a scheduler's allocation role");
        let caller = FrameworkCaller {
            principal: block.principal.as_ref(),
            roles: &block.roles,
            allocation_role: offered,
            capabilities: &block.capabilities,
        };
        let valid = operation(&self.operation).and_then(|operation| {
            let operation = operation.allocated_to(offered);
            validate::framework_operation(&operation, &caller).map_err(class)?;
            self.check_agent(&operation)?;
            Ok(operation)
        });
        check_amounts(valid, &mut set(&block.offer, Some(offered)))
    }
    /// Refines the class where the cases distinguish errors that the crate does not.
    fn refine_class(&self, class: &'static str) -> &'static str {
        match (class, self.operation["type"].as_str()) {
            ("PERSISTENT_VOLUME", Some("UNRESERVE")) => "UNRESERVE_PERSISTENT_VOLUME",
            ("PERSISTENT_VOLUME", _) => "PV_RESERVE",
            _ => class,
        }
    }
}

fn check_amounts(valid: Result<Operation, ClassName>, available: &mut Resources) -> Verdict {
    let operation = match valid {
        Ok(operation) => operation,
        Err(class) => return Verdict::Invalid(class),
    };
    match available.apply(&operation) {
        Ok(()) => Verdict::Accepted,
        Err(error) => Verdict::Unavailable(error.class()),
    }
}

/// Runs a case. Returns `None` if its result depends on authorization.
fn run_case(case: &Case, path: &str, block: &Block) -> Option<Result<(), String>> {
    let is_operator = path == "operator";
    let verdict = if is_operator { case.operator(block) } else { case.scheduler(block) };
    let (status, state, class) = match verdict {
        Verdict::Accepted => (202, "OPERATION_FINISHED", None),
        Verdict::Invalid(class) => (400, "OPERATION_ERROR", Some(case.refine_class(class))),
        Verdict::Unavailable(class) => (409, "OPERATION_ERROR", Some(class)),
    };
    // Authorization comes after the rules and before the amounts.
    if !block.authorized && status != 400 {
        return None;
    }
    let expect = &block.expect;
    let status_matches = if is_operator {
        expect.http_status == Some(status)
    } else {
        expect.operation_state.as_deref() == Some(state)
    };
    if status_matches && class == expect.error.as_deref() {
        return Some(Ok(()));
    }
    let expected = (expect.http_status, &expect.operation_state, &expect.error);
    Some(Err(format!("got {status} {state} {class:?}, expected {expected:?}")))
}

fn count(
    (passed, failed): &mut (usize, usize),
    report: &mut String,
    id: &Value,
    result: Result<(), String>,
) {
    match result {
        Ok(()) => *passed += 1,
        Err(reason) => {
            *failed += 1;
            report.push_str(&format!("FAILED {id}: {reason}\n"));
        }
    }
}

#[test]
fn validation() {
    let suite: Suite = read_suite("validation.json");
    let mut report = String::new();
    let mut tallies: BTreeMap<(String, &str), (usize, usize)> = BTreeMap::new();
    let mut end_to_end: BTreeMap<String, usize> = BTreeMap::new();
    let mut undecided = Vec::new();
    for wire in suite.cases {
        let group = wire["group"].as_str().expect("a group").to_owned();
        if !GROUPS.contains(&group.as_str()) {
            match frameworks::run_case(&group, &wire) {
                Some(result) => {
                    let tally = tallies.entry((group, "alone")).or_default();
                    count(tally, &mut report, &wire["id"], result);
                }
                None => *end_to_end.entry(group).or_default() += 1,
            }
            continue;
        }
        let case: Case = serde_json::from_value(wire).expect("a case of an operation group");
        for (path, block) in [("operator", &case.operator), ("scheduler", &case.scheduler)] {
            let Some(block) = block else { continue };
            let tally = tallies.entry((case.group.clone(), path)).or_default();
            match run_case(&case, path, block) {
                Some(Ok(())) => tally.0 += 1,
                Some(Err(reason)) => {
                    tally.1 += 1;
                    writeln!(report, "FAILED {}/{path}: {reason}", case.id).unwrap();
                }
                None => undecided.push(format!("{}/{path}: needs authorization", case.id)),
            }
        }
    }
    for ((group, path), (passed, failed)) in &tallies {
        writeln!(report, "{group} {path}: {passed}/{failed}").unwrap();
    }
    for case in &undecided {
        writeln!(report, "not decided here: {case}").unwrap();
    }
    for (group, count) in &end_to_end {
        writeln!(report, "{group}: run against the whole program ({count} cases)").unwrap();
    }
    let passed: usize = tallies.values().map(|tally| tally.0).sum();
    let failed: usize = tallies.values().map(|tally| tally.1).sum();
    let undecided = undecided.len();
    writeln!(report, "validation: passed/failed: {passed}/{failed}, not decided here: {undecided}")
        .unwrap();
    print_report(&report);
    assert!(passed > 0, "no case was read");
    assert_eq!(failed, 0, "cases failed");
}
