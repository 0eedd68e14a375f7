//! Runs the groups `task` and `framework-info` of `validation.json`. Authorization and events are
//! covered by the end-to-end tests.

use std::collections::{BTreeMap, BTreeSet};

use resources::format::wire::ResourceForm;
use resources::resource::Resource;
use resources::set::Resources;
use resources::task::framework_rules::InvalidFramework;
use resources::task::{framework_rules, rules};
use resources::types::role::Role;
use serde::Deserialize;
use serde_json::Value;

use crate::classes::ErrorClass;

#[derive(Deserialize)]
struct TaskCase {
    allocation_role: Role,
    offer: Vec<ResourceForm>,
    task_resources: Vec<ResourceForm>,
    executor_resources: Option<Vec<ResourceForm>>,
    expect: TaskExpect,
}

#[derive(Deserialize)]
struct TaskExpect {
    error: Option<String>,
}

#[derive(Deserialize)]
struct FrameworkCase {
    framework_info: FrameworkForm,
    #[serde(default)]
    suppressed_roles: Vec<String>,
    roles_whitelist: Option<BTreeSet<Role>>,
    expect: FrameworkExpect,
}

#[derive(Deserialize)]
#[serde(default)]
#[derive(Default)]
struct FrameworkForm {
    id: Option<BTreeMap<String, String>>,
    role: Option<String>,
    roles: Vec<String>,
    capabilities: Vec<BTreeMap<String, String>>,
    failover_timeout: f64,
}

#[derive(Deserialize)]
struct FrameworkExpect {
    error: Option<String>,
}

/// Runs a case of one of these groups. Returns `None` for other groups.
pub(crate) fn run_case(group: &str, case: &Value) -> Option<Result<(), String>> {
    match group {
        "task" => Some(task(serde_json::from_value(case.clone()).expect("a case of a task"))),
        "framework-info" => {
            Some(framework(serde_json::from_value(case.clone()).expect("a case of a framework")))
        }
        _ => None,
    }
}

fn compare(found: Option<&str>, expected: Option<String>) -> Result<(), String> {
    if found == expected.as_deref() {
        Ok(())
    } else {
        Err(format!("got {found:?}, expected {expected:?}"))
    }
}

fn task(case: TaskCase) -> Result<(), String> {
    let found = task_error(&case);
    compare(found, case.expect.error)
}

fn allocated(forms: &[ResourceForm], role: &Role) -> Result<Vec<Resource>, &'static str> {
    let read = |form: &ResourceForm| {
        let resource = Resource::try_from(form.clone()).map_err(|error| error.class())?;
        let allocation_role = resource.allocation_role.or_else(|| Some(Box::new(role.clone())));
        Ok(Resource { allocation_role, ..resource })
    };
    forms.iter().map(read).collect()
}

/// Checks in Mesos' order: the task, its executor, both together, then the offer.
fn task_error(case: &TaskCase) -> Option<&'static str> {
    let role = &case.allocation_role;
    let validate = || {
        let task_resources = allocated(&case.task_resources, role)?;
        rules::task(&task_resources, role).map_err(|error| error.class())?;
        let executor = allocated(case.executor_resources.as_deref().unwrap_or_default(), role)?;
        rules::executor(&executor, role).map_err(|error| error.class())?;
        let all = task_resources.iter().chain(&executor);
        rules::check_combined(all.clone()).map_err(|error| error.class())?;
        let offer: Resources = allocated(&case.offer, role)?.into_iter().collect();
        let needed: Resources = all.cloned().collect();
        if offer.contains(&needed) { Ok(()) } else { Err("INSUFFICIENT_RESOURCES") }
    };
    validate().err()
}

fn framework(case: FrameworkCase) -> Result<(), String> {
    let found = framework_error(&case).err();
    compare(found.as_ref().map(ErrorClass::class), case.expect.error)
}

fn framework_error(case: &FrameworkCase) -> Result<(), InvalidFramework> {
    let info = &case.framework_info;
    let has =
        |name: &str| info.capabilities.iter().any(|c| c.get("type").is_some_and(|t| t == name));
    let roles = framework_rules::roles(info.role.as_deref(), &info.roles, has("MULTI_ROLE"))?;
    let id = info.id.as_ref().and_then(|id| id.get("value"));
    framework_rules::id(id.map(String::as_str))?;
    framework_rules::failover_timeout(info.failover_timeout)?;
    framework_rules::suppressed(&case.suppressed_roles, &roles)?;
    framework_rules::whitelisted(&roles, case.roles_whitelist.as_ref())
}
