//! The texts, inputs and permission of each action.

use super::edit;
use crate::url::{self, Params};
use crate::view::Link;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Reserve,
    Unreserve,
    Create,
    Resize,
    Protect,
    Unprotect,
    Move,
    Destroy,
    Restore,
    New,
    Edit,
    Revert,
    Scale,
    Stop,
    Start,
    Restart,
    Delete,
    BackUp,
    Verify,
    RestoreBackup,
    Drain,
    Evacuate,
    CancelDrain,
    Reactivate,
}

pub(super) struct Spec {
    action: Action,
    /// The last segment of the form's URL.
    pub(super) name: &'static str,
    pub(super) label: &'static str,
    pub(super) title: &'static str,
    pub(super) about: &'static str,
    pub(super) done: &'static str,
    /// The ACL action that the API checks.
    pub(super) acl: &'static str,
    pub(super) fields: &'static [Field],
}

pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) label: &'static str,
    pub(super) help: &'static str,
    /// Values with their labels. The first is the default.
    pub(super) choices: &'static [(&'static str, &'static str)],
}

const fn text(name: &'static str, label: &'static str, help: &'static str) -> Field {
    Field { name, label, help, choices: &[] }
}

const SIZE_HELP: &str = "In MiB, or with a unit such as 10GiB.";
const AGENT: Field = text("agent", "Agent", "A host name, an id, or its end such as S0.");
const ROLE: Field = text("role", "Role", "An existing role or a new one.");
const SIZE: Field = text("size", "Size", SIZE_HELP);
const TASK_GRACE: Field =
    text("grace", "Longest grace period", "Such as 30s. Leave empty for each task's own.");
const SOURCE: Field = Field {
    choices: &[("new", "Reserve new disk"), ("reserved", "Use disk that is already reserved")],
    ..text("source", "Disk", "")
};
const SHARED: Field = Field {
    choices: &[("false", "One task at a time"), ("true", "Shared by several tasks")],
    ..text("shared", "Access", "")
};
const GRACE: Field = Field {
    choices: &[
        ("24h", "After a day in the trash"),
        ("168h", "After a week in the trash"),
        ("none", "At once"),
    ],
    ..text("grace", "Delete the data", "")
};
const VOLUMES: Field = Field {
    choices: &[("keep", "Keep them"), ("trash", "Delete them after a day in the trash")],
    ..text("volumes", "Volumes", "")
};

static SPECS: &[Spec] = &[
    Spec {
        action: Action::Reserve,
        name: "reserve",
        label: "Reserve",
        title: "Reserve resources",
        about: "Sets resources of one agent aside for a role.",
        done: "Resources reserved",
        acl: "reserve_resources",
        fields: &[
            AGENT,
            ROLE,
            text("cpus", "CPUs", ""),
            text("mem", "Memory", SIZE_HELP),
            text("disk", "Disk", SIZE_HELP),
            text("resources", "Other resources", "Such as gpus:1;ports:[31000-31009]"),
            text("labels", "Labels", "Such as env=prod, team=ads"),
        ],
    },
    Spec {
        action: Action::Unreserve,
        name: "unreserve",
        label: "Unreserve",
        title: "Unreserve resources",
        about: "Releases reserved resources. The disk of volumes stays reserved.",
        done: "Resources unreserved",
        acl: "unreserve_resources",
        fields: &[text("resources", "Resources", "Such as cpus:1;mem:128. Leave empty for all.")],
    },
    Spec {
        action: Action::Create,
        name: "create",
        label: "Create volume",
        title: "Create volume",
        about: "Creates a directory on an agent whose data outlives tasks.",
        done: "Volume created",
        acl: "create_volumes",
        fields: &[
            AGENT,
            ROLE,
            text("id", "Volume id", "Unique for the role on this agent."),
            SIZE,
            text("path", "Path", "The name under which tasks see it in their sandbox."),
            SOURCE,
            text("root", "Disk root", "Only for a PATH or MOUNT disk."),
            SHARED,
        ],
    },
    Spec {
        action: Action::Resize,
        name: "resize",
        label: "Resize",
        title: "Resize volume",
        about: "Keeps the data. If the reservation has too little free disk, more is reserved.",
        done: "Volume resized",
        acl: "resize_volumes",
        fields: &[SIZE],
    },
    Spec {
        action: Action::Protect,
        name: "protect",
        label: "Protect",
        title: "Protect volume",
        about: "The volume cannot be destroyed while it is protected.",
        done: "Volume protected",
        acl: "destroy_volumes",
        fields: &[],
    },
    Spec {
        action: Action::Unprotect,
        name: "unprotect",
        label: "Unprotect",
        title: "Remove protection",
        about: "The volume can be destroyed again.",
        done: "Protection removed",
        acl: "destroy_volumes",
        fields: &[],
    },
    Spec {
        action: Action::Move,
        name: "move",
        label: "Move",
        title: "Move volume",
        about: "Copies an unused volume to another agent. The old copy goes to the trash.",
        done: "Move started",
        acl: "move_volumes",
        fields: &[text("to", "Target agent", "Leave empty to have one chosen.")],
    },
    Spec {
        action: Action::Destroy,
        name: "destroy",
        label: "Destroy",
        title: "Destroy volume",
        about: "Deletes the volume with its data. Its disk stays reserved.",
        done: "Volume destroyed",
        acl: "destroy_volumes",
        fields: &[GRACE],
    },
    Spec {
        action: Action::Restore,
        name: "restore",
        label: "Restore",
        title: "Restore volume",
        about: "Takes the volume out of the trash, with its data.",
        done: "Volume restored",
        acl: "destroy_volumes",
        fields: &[],
    },
    Spec {
        action: Action::New,
        name: "new-service",
        label: "New service",
        title: "Create service",
        about: "Reserves resources and volumes for its instances, and starts them.",
        done: "Service created",
        acl: "manage_services",
        fields: &[text(edit::TEXT, "Definition", "A service file in YAML. Comments are not kept.")],
    },
    Spec {
        action: Action::Edit,
        name: "edit",
        label: "Edit",
        title: "Update service",
        about: "Applies a new definition. If instances must restart, they do so in turn.",
        done: "Definition applied",
        acl: "manage_services",
        fields: &[text(edit::TEXT, "Definition", "A service file in YAML. Comments are not kept.")],
    },
    Spec {
        action: Action::Revert,
        name: "revert",
        label: "Revert",
        title: "Revert service",
        about: "Applies an earlier definition again. It restores neither data nor secrets.",
        done: "Service reverted",
        acl: "manage_services",
        fields: &[text("version", "Version", "Its number in the history.")],
    },
    Spec {
        action: Action::Scale,
        name: "scale",
        label: "Scale",
        title: "Scale service",
        about: "Sets the number of instances. Removed instances keep their volumes.",
        done: "Service scaled",
        acl: "manage_services",
        fields: &[text("instances", "Instances", "")],
    },
    Spec {
        action: Action::Stop,
        name: "stop",
        label: "Stop",
        title: "Stop service",
        about: "Stops instances until you start them. They keep their resources and volumes.",
        done: "Stop requested",
        acl: "manage_services",
        fields: &[text("instance", "Instance", "Leave empty for all instances.")],
    },
    Spec {
        action: Action::Start,
        name: "start",
        label: "Start",
        title: "Start service",
        about: "Starts stopped instances, on the same agents.",
        done: "Start requested",
        acl: "manage_services",
        fields: &[text("instance", "Instance", "Leave empty for all instances.")],
    },
    Spec {
        action: Action::Restart,
        name: "restart",
        label: "Restart",
        title: "Restart service",
        about: "Restarts instances one at a time, on the same agents.",
        done: "Restart started",
        acl: "manage_services",
        fields: &[text("instance", "Instance", "Leave empty for all instances.")],
    },
    Spec {
        action: Action::Delete,
        name: "delete-service",
        label: "Delete",
        title: "Delete service",
        about: "Stops all instances, and releases their resources apart from the kept volumes.",
        done: "Deletion started",
        acl: "manage_services",
        fields: &[VOLUMES],
    },
    Spec {
        action: Action::BackUp,
        name: "back-up",
        label: "Back up",
        title: "Back up instance",
        about: "Stores the instance's volumes in the target of the service file, while it runs.",
        done: "Backup started",
        acl: "backup_services",
        fields: &[text("instance", "Instance", "")],
    },
    Spec {
        action: Action::Verify,
        name: "verify",
        label: "Verify",
        title: "Verify backup",
        about: "Reads back all data of a backup. The instance keeps running.",
        done: "Verification started",
        acl: "backup_services",
        fields: &[text("backup", "Backup", "Its id.")],
    },
    Spec {
        action: Action::RestoreBackup,
        name: "restore-backup",
        label: "Restore",
        title: "Restore instance",
        about: "Restarts the instance on the data of a backup. Its volumes go to the trash.",
        done: "Restore started",
        acl: "restore_services",
        fields: &[
            text("instance", "Instance", ""),
            text("backup", "Backup", "Its id. Leave empty for the instance's newest."),
        ],
    },
    Spec {
        action: Action::Drain,
        name: "drain",
        label: "Drain",
        title: "Drain agent",
        about: "Stops the agent's tasks and offers. Its reservations and volumes stay.",
        done: "Drain started",
        acl: "drain_agents",
        fields: &[TASK_GRACE],
    },
    Spec {
        action: Action::Evacuate,
        name: "evacuate",
        label: "Drain with moves",
        title: "Move instances and drain",
        about: "Moves the instances of services to other agents with their volumes, one at a time \
                and within their disruption budgets. Then stops the other tasks, whose volumes \
                stay.",
        done: "Drain started",
        acl: "drain_agents",
        fields: &[
            text("rate", "Rate limit", "In MiB per second. Leave empty for none."),
            TASK_GRACE,
        ],
    },
    Spec {
        action: Action::CancelDrain,
        name: "cancel-drain",
        label: "Cancel drain",
        title: "Cancel drain",
        about: "Cancels the running move. Instances that have moved stay on their new agents.",
        done: "Drain cancelled",
        acl: "drain_agents",
        fields: &[],
    },
    Spec {
        action: Action::Reactivate,
        name: "reactivate",
        label: "Reactivate",
        title: "Reactivate agent",
        about: "The agent's resources are offered again.",
        done: "Agent reactivated",
        acl: "reactivate_agents",
        fields: &[],
    },
];

impl Action {
    pub(super) fn named(name: &str) -> Option<Self> {
        SPECS.iter().find(|spec| spec.name == name).map(|spec| spec.action)
    }

    pub(super) fn spec(self) -> &'static Spec {
        SPECS.iter().find(|spec| spec.action == self).expect("every action is in SPECS")
    }

    pub(super) fn class(self) -> &'static str {
        if matches!(
            self,
            Self::Destroy | Self::Delete | Self::Unreserve | Self::Drain | Self::RestoreBackup
        ) {
            "danger"
        } else {
            ""
        }
    }

    /// Returns the name that the viewer must type to confirm, or an empty one.
    pub(super) fn challenge(self, params: &Params) -> &str {
        match self {
            Self::Destroy => params.get("id"),
            Self::Delete => params.get("service"),
            _ => "",
        }
    }

    /// Returns the list that the action belongs to, and the entry that it changes.
    pub(super) fn subject(self, params: &Params) -> (&'static str, Option<Link>) {
        let (list, keys): (_, &[&str]) = match self {
            Self::Reserve => ("Reservations", &[]),
            Self::Unreserve => ("Reservations", &["agent", "reservation"]),
            Self::Create => ("Volumes", &[]),
            Self::New => ("Services", &[]),
            Self::Edit
            | Self::Revert
            | Self::Scale
            | Self::Stop
            | Self::Start
            | Self::Restart
            | Self::Delete
            | Self::BackUp
            | Self::Verify
            | Self::RestoreBackup => ("Services", &["service"]),
            Self::Drain | Self::Evacuate | Self::CancelDrain | Self::Reactivate => {
                ("Agents", &["agent"])
            }
            _ => ("Volumes", &["agent", "role", "id"]),
        };
        let names: Vec<&str> = keys.iter().map(|key| params.get(key)).collect();
        let href = url::page(&[&list.to_lowercase(), &names.join("/")]);
        (list, names.last().map(|name| Link::new(name, href)))
    }
}
