//! The lists that have a page of their own and also appear on the pages of related entries.

use super::list::List;
use crate::actions::Action;
use crate::url;
use crate::view::cell::{self, field};
use crate::view::format::{self, Json as _};

pub(super) static AGENTS: List = List {
    title: "Agents",
    about: "The machines that provide resources.",
    columns: &[
        ("Agent", "hostname", |it| cell::agent_named(it.str("id"), it.str("hostname"))),
        ("State", "state", |it| cell::state(it.str("state"))),
        ("CPUs", "-cpus", |it| cell::capacity(it, "cpus")),
        ("Memory", "-mem", |it| cell::capacity(it, "mem")),
        ("Disk", "-disk", |it| cell::capacity(it, "disk")),
        ("Tasks", "-tasks", |it| field(it, "tasks")),
    ],
    sort: "hostname",
    filters: &[("Needs attention", "healthy", "false"), ("Draining", "state", "draining")],
    empty: ("No agents yet", "Run “holdfast agent” on a machine to add its resources."),
    action: None,
};

pub(super) static RESERVATIONS: List = List {
    title: "Reservations",
    about: "Resources that are set aside for a role on one agent.",
    columns: &[
        ("Reservation", "", cell::reservation),
        ("Role", "role", cell::role),
        ("Agent", "hostname", cell::agent),
        ("CPUs", "-cpus", |it| cell::amount(it, "cpus")),
        ("Memory", "-mem", |it| cell::amount(it, "mem")),
        ("Disk", "-disk", |it| cell::amount(it, "disk")),
        ("Ports", "-ports", |it| cell::amount(it, "ports")),
        ("Principal", "principal", |it| field(it, "principal")),
        ("Labels", "", |it| cell::tags(it.strings("labels"))),
    ],
    sort: "role",
    filters: &[("Dynamic", "type", "DYNAMIC"), ("Static", "type", "STATIC")],
    empty: ("Nothing is reserved", "Choose Reserve to set resources aside for a role."),
    action: Some(Action::Reserve),
};

pub(super) static VOLUMES: List = List {
    title: "Volumes",
    about: "Reserved disk whose data outlives tasks.",
    columns: &[
        ("Volume", "id", |it| {
            cell::pages(&["volumes", it.str("agent_id"), it.str("role")], &[it.str("id")])
        }),
        ("State", "state", |it| cell::state(it.str("state"))),
        ("Role", "role", cell::role),
        ("Agent", "hostname", cell::agent),
        ("Size", "-size", |it| cell::text(format::amount("disk", it.number("size")))),
        ("Fullness", "-used_percent", cell::fullness),
    ],
    sort: "id",
    filters: &[("Protected", "state", "protected"), ("Trash", "state", "trash")],
    empty: ("No volumes to show", "Choose Create volume, or declare volumes in a service."),
    action: Some(Action::Create),
};

pub(super) static FRAMEWORKS: List = List {
    title: "Frameworks",
    about: "The schedulers that receive offers. Each service has one.",
    columns: &[
        ("Framework", "name", |it| {
            let name = format!("{} ({})", it.str("name"), cell::suffix(it.str("id")));
            cell::link(name, url::page(&["frameworks", it.str("id")]))
        }),
        ("State", "state", |it| cell::state(it.str("state"))),
        ("Roles", "roles", |it| cell::pages(&["roles"], &it.strings("roles"))),
        ("Principal", "principal", |it| field(it, "principal")),
        ("Tasks", "-tasks", |it| field(it, "tasks")),
        ("Subscribed", "-subscribed_at", |it| cell::age(it, "subscribed_at")),
    ],
    sort: "name",
    filters: &[("Connected", "state", "connected"), ("Disconnected", "state", "disconnected")],
    empty: ("No frameworks to show", "Point a Mesos scheduler at the masters, or apply a service."),
    action: None,
};

pub(super) static TASKS: List = List {
    title: "Tasks",
    about: "Running and recently ended tasks of all frameworks.",
    columns: &[
        ("Task", "name", |it| {
            let name = it.str(if it["name"] == "" { "id" } else { "name" });
            cell::link(name, url::page(&["tasks", it.str("framework_id"), it.str("id")]))
        }),
        ("State", "state", |it| cell::state(it.str("state"))),
        ("Framework", "framework", cell::framework),
        ("Role", "role", cell::role),
        ("Agent", "hostname", cell::agent),
        ("CPUs", "-cpus", |it| cell::amount(it, "cpus")),
        ("Memory", "-mem", |it| cell::amount(it, "mem")),
        ("Launched", "-launched_at", |it| cell::age(it, "launched_at")),
    ],
    sort: "-launched_at",
    filters: &[("Live", "ended", "false"), ("Failed", "state", "TASK_FAILED")],
    empty: ("No tasks to show", "Start one with “holdfast run”, or apply a service."),
    action: None,
};

pub(super) static OPERATIONS: List = List {
    title: "Operations",
    about: "Changes to reservations and volumes.",
    columns: &[
        ("Operation", "type", |it| {
            let name = format::capitalize(&format::words(it.str("type")));
            cell::link(name, url::page(&["operations", it.str("id")])).class("nowrap")
        }),
        ("State", "state", |it| cell::state(it.str("state"))),
        ("Resources", "", |it| field(it, "resources")),
        ("Role", "role", cell::role),
        ("Agent", "hostname", cell::agent),
        ("Principal", "principal", |it| field(it, "principal")),
        ("Submitted", "-submitted_at", |it| cell::age(it, "submitted_at")),
    ],
    sort: "-submitted_at",
    filters: &[("Pending", "state", "OPERATION_PENDING"), ("Failed", "state", "OPERATION_FAILED")],
    empty: ("No operations to show", "Reserve resources or create a volume, and it appears here."),
    action: None,
};
