//! The lists that have a page of their own and also appear on the pages of related entries.

use schema::{
    AgentRow, FrameworkRow, OperationRow, ReservationRow, TaskRow, VolumeRow, WithAbsence,
};

use super::list::List;
use crate::actions::Action;
use crate::url;
use crate::view::cell::{self, field};
use crate::view::format;

pub(super) static AGENTS: List<WithAbsence<AgentRow>> = List {
    title: "Agents",
    about: "The machines that provide resources.",
    columns: &[
        ("Agent", "hostname", |it| cell::agent(&it.id, &it.hostname)),
        ("State", "state", |it| cell::state_with_absence(&it.state, it.absence.as_ref())),
        ("CPUs", "-cpus", |it| cell::capacity(&it.shares, "cpus", it.cpus)),
        ("Memory", "-mem", |it| cell::capacity(&it.shares, "mem", it.mem)),
        ("Disk", "-disk", |it| cell::capacity(&it.shares, "disk", it.disk)),
        ("Tasks", "-tasks", |it| field(&it.tasks)),
    ],
    sort: "hostname",
    filters: &[
        ("Needs attention", "healthy", "false"),
        ("Draining", "state", "draining"),
        ("Planned absence", "absence", "planned"),
    ],
    empty: ("No agents yet", "Run “holdfast agent” on a machine to add its resources."),
    action: None,
};

pub(super) static RESERVATIONS: List<ReservationRow> = List {
    title: "Reservations",
    about: "Resources that are set aside for a role on one agent.",
    columns: &[
        ("Reservation", "", |it| cell::reservation(&it.agent_id, &it.reservation_id)),
        ("Role", "role", |it| cell::role(&it.role)),
        ("Agent", "hostname", |it| cell::agent(&it.agent_id, &it.hostname)),
        ("CPUs", "-cpus", |it| cell::amount("cpus", it.cpus)),
        ("Memory", "-mem", |it| cell::amount("mem", it.mem)),
        ("Disk", "-disk", |it| cell::amount("disk", it.disk)),
        ("Ports", "-ports", |it| cell::amount("ports", it.ports)),
        ("Principal", "principal", |it| field(&it.principal)),
        ("Labels", "", |it| cell::tags(&it.labels)),
    ],
    sort: "role",
    filters: &[("Dynamic", "type", "DYNAMIC"), ("Static", "type", "STATIC")],
    empty: ("Nothing is reserved", "Choose Reserve to set resources aside for a role."),
    action: Some(Action::Reserve),
};

pub(super) static VOLUMES: List<WithAbsence<VolumeRow>> = List {
    title: "Volumes",
    about: "Reserved disk whose data outlives tasks.",
    columns: &[
        ("Volume", "id", |it| cell::pages(&["volumes", &it.agent_id, &it.role], &[&it.id])),
        ("State", "state", |it| cell::state_with_absence(&it.state, it.absence.as_ref())),
        ("Role", "role", |it| cell::role(&it.role)),
        ("Agent", "hostname", |it| cell::agent(&it.agent_id, &it.hostname)),
        ("Size", "-size", |it| cell::text(format::amount("disk", it.size))),
        ("Fullness", "-used_percent", |it| cell::fullness(it.used_percent)),
    ],
    sort: "id",
    filters: &[("Protected", "state", "protected"), ("Trash", "state", "trash")],
    empty: ("No volumes to show", "Choose Create volume, or run “holdfast apply -f FILE”."),
    action: Some(Action::Create),
};

pub(super) static FRAMEWORKS: List<FrameworkRow> = List {
    title: "Frameworks",
    about: "The schedulers that receive offers. Each service has one.",
    columns: &[
        ("Framework", "name", |it| {
            let name = format!("{} ({})", it.name, cell::suffix(&it.id));
            cell::link(name, url::page(&["frameworks", &it.id]))
        }),
        ("State", "state", |it| cell::state(&it.state)),
        ("Roles", "roles", |it| cell::pages(&["roles"], &it.roles)),
        ("Principal", "principal", |it| field(&it.principal)),
        ("Tasks", "-tasks", |it| field(&it.tasks)),
        ("Subscribed", "-subscribed_at", |it| cell::age(it.subscribed_at)),
    ],
    sort: "name",
    filters: &[("Connected", "state", "connected"), ("Disconnected", "state", "disconnected")],
    empty: ("No frameworks to show", "Point a Mesos scheduler at the masters, or apply a service."),
    action: None,
};

pub(super) static TASKS: List<TaskRow> = List {
    title: "Tasks",
    about: "The running tasks of all frameworks, and then those that ended recently.",
    columns: &[
        ("Task", "name", |it| {
            let name = if it.name.is_empty() { &it.id } else { &it.name };
            cell::link(name, url::page(&["tasks", &it.framework_id, &it.id]))
        }),
        ("State", "state", |it| cell::state(&it.state)),
        ("Framework", "framework", |it| cell::framework(&it.framework_id, &it.framework)),
        ("Role", "role", |it| cell::role(&it.role)),
        ("Agent", "hostname", |it| cell::agent(&it.agent_id, &it.hostname)),
        ("CPUs", "-cpus", |it| cell::amount("cpus", it.cpus)),
        ("Memory", "-mem", |it| cell::amount("mem", it.mem)),
        ("Launched", "-launched_at", |it| cell::age(it.launched_at)),
    ],
    sort: "-launched_at",
    filters: &[("Live", "ended", "false"), ("Failed", "state", "TASK_FAILED")],
    empty: ("No tasks to show", "Start one with “holdfast run”, or apply a service."),
    action: None,
};

pub(super) static OPERATIONS: List<OperationRow> = List {
    title: "Operations",
    about: "Changes to reservations and volumes. Filter or search to see those of drills.",
    columns: &[
        ("Operation", "type", |it| {
            let name = format::capitalize(&format::words(&it.r#type));
            cell::link(name, url::page(&["operations", &it.id])).class("nowrap")
        }),
        ("State", "state", |it| cell::state(&it.state)),
        ("Resources", "", |it| field(&it.resources)),
        ("Role", "role", |it| cell::role(&it.role)),
        ("Agent", "hostname", |it| cell::agent(&it.agent_id, &it.hostname)),
        ("Principal", "principal", |it| field(&it.principal)),
        ("Submitted", "-submitted_at", |it| cell::age(it.submitted_at)),
    ],
    sort: "-submitted_at",
    filters: &[
        ("Pending", "state", "OPERATION_PENDING"),
        ("Failed", "state", "OPERATION_FAILED"),
        ("Drills", "drill", "true"),
    ],
    empty: ("No operations to show", "Reserve resources or create a volume, and it appears here."),
    action: None,
};
