//! Advice as data: the steps that `holdfast doctor` and `holdfast restore status` propose.

use std::fmt;
use std::ops::Deref;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Something that an operator can do. Agents are given by their full ids, and instances by names
/// such as `db-0`. New versions add variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[expect(missing_docs, reason = "`Action::form` has the command of each variant")]
#[non_exhaustive]
pub enum Action {
    ListAgents,
    ListServices,
    ListVolumes,
    ListBackupJobs,
    ListBackups {
        instance: String,
    },
    InspectAgent {
        agent: String,
    },
    InspectService {
        service: String,
    },
    TaskLogs {
        task: String,
    },
    RestoreStatus,
    PromoteMaster {
        id: u64,
    },
    ReactivateAgent {
        agent: String,
    },
    /// The machine is a host name, an IP address, or `HOST@IP`.
    StopMaintenance {
        machine: String,
    },
    CancelDrain {
        agent: String,
    },
    /// With `accept`, forgets the volumes that the agent lacks. Otherwise it recreates them.
    Reconcile {
        agent: String,
        accept: bool,
    },
    MarkGone {
        agent: String,
    },
    KeepCopy {
        agent: String,
        role: String,
        volume: String,
    },
    FinishRestore {
        force: bool,
    },
    /// Puts a volume in the trash for a day.
    TrashVolume {
        agent: String,
        role: String,
        volume: String,
    },
    /// Takes a volume out of the trash.
    RestoreVolume {
        agent: String,
        role: String,
        volume: String,
    },
    /// Lets a framework that keeps trying destroy a volume.
    UnprotectVolume {
        agent: String,
        role: String,
        volume: String,
    },
    DeleteReservation {
        id: String,
    },
    /// Destroys an unavailable volume.
    ForgetVolume {
        agent: String,
        role: String,
        volume: String,
    },
    /// Fills new volumes from the newest backup.
    Restore {
        instance: String,
    },
    Recover {
        instance: String,
    },
    KeepRecovered {
        instance: String,
    },
    KeepReturned {
        instance: String,
    },
    Replace {
        instance: String,
        force: bool,
    },
    /// Moves an instance with its volumes to an agent that the leader chooses.
    Move {
        instance: String,
    },
    CreateBackup {
        instance: String,
    },
    ScanBackups {
        service: String,
    },
    VerifyBackup {
        id: u64,
    },
    CancelJob {
        id: u64,
    },
    CancelMove {
        id: u64,
    },
    /// The cause ends without an operator.
    Wait,
    /// Bring back the machine of an agent, and start the agent.
    StartAgent {
        agent: String,
    },
    /// Mount or repair a disk of an agent.
    MountDisk {
        agent: String,
    },
    /// Other work, which only the step's text describes.
    #[serde(other)]
    Manual,
}

string_enum! {
    /// The way to take a step.
    StepKind {
        /// A command that changes the cluster.
        Change = "change",
        /// A command that only shows more.
        Inspect = "inspect",
        /// Work outside Holdfast, or a command whose arguments only the operator knows.
        Manual = "manual",
        /// The cause ends without an operator.
        Wait = "wait",
    } else Manual
}

string_enum! {
    /// The data that a step may lose.
    Loss {
        /// Every write remains, at least on other members.
        Nothing = "nothing",
        /// The writes after some time, such as that of a backup.
        Writes = "writes",
        /// All data of its volumes.
        Everything = "everything",
    } else Everything
}

impl Action {
    /// Returns the kind, and the arguments of `holdfast` if there is a command.
    fn form(&self) -> (StepKind, Vec<String>) {
        // Values are arguments of their own, so that no name can add a flag.
        let fill = |pattern: &str, values: &[&str]| {
            let mut values = values.iter().copied();
            let words = pattern.split(' ');
            let words = words.filter_map(|it| if it == "_" { values.next() } else { Some(it) });
            words.map(str::to_owned).collect::<Vec<_>>()
        };
        let read = |pattern: &str, values: &[&str]| (StepKind::Inspect, fill(pattern, values));
        let run = |pattern: &str, values: &[&str]| (StepKind::Change, fill(pattern, values));
        match self {
            Self::ListAgents => read("agent list", &[]),
            Self::ListServices => read("service list", &[]),
            Self::ListVolumes => read("volume list --sort-by use%", &[]),
            Self::ListBackupJobs => read("backup jobs", &[]),
            Self::ListBackups { instance } => read("backup list _ -o yaml", &[instance]),
            Self::InspectAgent { agent } => read("agent inspect _", &[agent]),
            Self::InspectService { service } => read("service inspect _", &[service]),
            Self::TaskLogs { task } => read("task logs _", &[task]),
            Self::RestoreStatus => read("restore status", &[]),
            Self::PromoteMaster { id } => run("server promote _", &[&id.to_string()]),
            Self::ReactivateAgent { agent } => run("agent reactivate _", &[agent]),
            Self::StopMaintenance { machine } => run("maintenance stop _", &[machine]),
            Self::CancelDrain { agent } => run("agent drain _ --cancel", &[agent]),
            Self::Reconcile { agent, accept } => run(
                "agent reconcile _ _ --yes",
                &[agent, if *accept { "--accept" } else { "--keep" }],
            ),
            Self::MarkGone { agent } => run("agent gone _ --yes", &[agent]),
            Self::KeepCopy { agent, role, volume } => {
                run("restore keep _ --agent _ --yes", &[&format!("{role}/{volume}"), agent])
            }
            Self::FinishRestore { force: false } => run("restore finish --yes", &[]),
            Self::FinishRestore { force: true } => run("restore finish --force --yes", &[]),
            Self::TrashVolume { agent, role, volume } => {
                run("volume destroy _ --grace 24h --yes", &[&format!("{agent}/{role}/{volume}")])
            }
            Self::UnprotectVolume { agent, role, volume } => {
                run("volume unprotect _", &[&format!("{agent}/{role}/{volume}")])
            }
            Self::RestoreVolume { agent, role, volume } => {
                run("volume restore _", &[&format!("{agent}/{role}/{volume}")])
            }
            Self::DeleteReservation { id } => run("reservation delete _", &[id]),
            Self::ForgetVolume { agent, role, volume } => {
                run("volume destroy _ --force --yes", &[&format!("{agent}/{role}/{volume}")])
            }
            Self::Restore { instance } => run("service restore _ --yes", &[instance]),
            Self::Recover { instance } => run("service recover _ --yes", &[instance]),
            Self::KeepRecovered { instance } => {
                run("service recover _ --keep recovered --yes", &[instance])
            }
            Self::KeepReturned { instance } => {
                run("service recover _ --keep returned --yes", &[instance])
            }
            Self::Replace { instance, force: false } => run("service replace _", &[instance]),
            Self::Replace { instance, force: true } => {
                run("service replace _ --force", &[instance])
            }
            Self::Move { instance } => run("service move _ --wait", &[instance]),
            Self::CreateBackup { instance } => run("backup create _ --wait", &[instance]),
            Self::ScanBackups { service } => run("backup scan _", &[service]),
            Self::VerifyBackup { id } => run("backup verify _", &[&id.to_string()]),
            Self::CancelJob { id } => run("backup cancel _", &[&id.to_string()]),
            Self::CancelMove { id } => run("move cancel _", &[&id.to_string()]),
            Self::Wait => (StepKind::Wait, Vec::new()),
            Self::StartAgent { .. } | Self::MountDisk { .. } | Self::Manual => {
                (StepKind::Manual, Vec::new())
            }
        }
    }

    /// Returns whether the action gives up data, if nothing is known about that data.
    const fn gives_up_data(&self) -> bool {
        match self {
            Self::FinishRestore { force } => *force,
            Self::Reconcile { .. }
            | Self::MarkGone { .. }
            | Self::KeepCopy { .. }
            | Self::TrashVolume { .. }
            | Self::UnprotectVolume { .. }
            | Self::ForgetVolume { .. }
            | Self::Restore { .. }
            | Self::Recover { .. }
            | Self::KeepRecovered { .. }
            | Self::KeepReturned { .. }
            | Self::Replace { .. } => true,
            Self::ListAgents
            | Self::ListServices
            | Self::ListVolumes
            | Self::ListBackupJobs
            | Self::ListBackups { .. }
            | Self::InspectAgent { .. }
            | Self::InspectService { .. }
            | Self::TaskLogs { .. }
            | Self::RestoreStatus
            | Self::PromoteMaster { .. }
            | Self::ReactivateAgent { .. }
            | Self::StopMaintenance { .. }
            | Self::CancelDrain { .. }
            | Self::Move { .. }
            | Self::CreateBackup { .. }
            | Self::ScanBackups { .. }
            | Self::VerifyBackup { .. }
            | Self::RestoreVolume { .. }
            | Self::DeleteReservation { .. }
            | Self::CancelJob { .. }
            | Self::CancelMove { .. }
            | Self::Wait
            | Self::StartAgent { .. }
            | Self::MountDisk { .. }
            | Self::Manual => false,
        }
    }

    /// Returns the loss of the action, in the cases in which it gives up data.
    const fn loss(&self) -> Loss {
        let keeps_a_copy = matches!(
            self,
            Self::KeepCopy { .. }
                | Self::FinishRestore { .. }
                | Self::TrashVolume { .. }
                | Self::RestoreVolume { .. }
                | Self::Restore { .. }
                | Self::Recover { .. }
                | Self::KeepRecovered { .. }
                | Self::KeepReturned { .. }
        );
        if keeps_a_copy { Loss::Writes } else { Loss::Everything }
    }

    /// Makes a step of the action. `text` says what it achieves, without the command.
    #[must_use]
    pub fn step(self, text: impl Into<String>) -> Step {
        let ((kind, argv), gives_up_data) = (self.form(), self.gives_up_data());
        let (text, command) = (text.into(), command_line(&argv));
        let needs_machine_off = matches!(
            self,
            Self::MarkGone { .. } | Self::Recover { .. } | Self::Replace { force: true, .. }
        );
        let loses = if gives_up_data { self.loss() } else { Loss::Nothing };
        Step {
            kind,
            action: self,
            text,
            command,
            argv,
            gives_up_data,
            loses,
            loses_since: None,
            needs_machine_off,
            agent: None,
            backup: None,
        }
    }
}

fn command_line(argv: &[String]) -> Option<String> {
    // A person who pastes the line should still get the confirmation prompt.
    let words: Vec<_> = argv.iter().filter(|it| *it != "--yes").map(|it| quoted(it)).collect();
    (!words.is_empty()).then(|| format!("holdfast {}", words.join(" ")))
}

/// Quotes a word for a POSIX shell. Roles and volume ids may contain its special characters.
fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|it| it.is_ascii_alphanumeric() || "-_./:%@+,".contains(it));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

/// One way to deal with a fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Step {
    /// The way to take it.
    pub kind: StepKind,
    /// The action's `type`, with its arguments.
    #[schema(value_type = Object)]
    pub action: Action,
    /// Its purpose, for people.
    pub text: String,
    /// Its command line for a shell, which may ask for confirmation.
    pub command: Option<String>,
    /// The arguments of `holdfast` that run the command without a prompt.
    pub argv: Vec<String>,
    /// Whether it may give up a copy of data, even one that other members can refill.
    pub gives_up_data: bool,
    /// The data that it may lose. Masters of earlier releases do not say, so the worst is assumed.
    #[serde(default)]
    pub loses: Loss,
    /// The Unix time in seconds after which writes are lost, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loses_since: Option<u64>,
    /// Whether tasks would run twice unless the lost machine is off.
    #[serde(default)]
    pub needs_machine_off: bool,
    /// The lost agent that the command names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The backup that the command names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<u64>,
}

impl Step {
    /// Names the agent and backup that the command means. `--lost` takes the place of `--force`,
    /// and makes the leader refuse the command once it is no longer advised.
    #[must_use]
    pub fn guarded(mut self, agent: Option<&str>, backup: Option<u64>) -> Self {
        let agent = agent.map(str::to_owned);
        self.argv.retain(|it| it != "--force");
        self.argv.extend(backup.into_iter().flat_map(|id| ["--backup".to_owned(), id.to_string()]));
        self.argv.extend(["--lost".to_owned()].into_iter().chain(agent.clone()));
        Self { command: command_line(&self.argv), agent, backup, ..self }
    }

    /// Makes a log command print standard error too. The masters do not add the flag, because the
    /// command line of 0.4.0 prints their steps and lacks it.
    #[must_use]
    pub fn with_both_streams(mut self) -> Self {
        if matches!(self.action, Action::TaskLogs { .. }) {
            self.argv.retain(|it| it != "--both");
            self.argv.push("--both".to_owned());
            self.command = command_line(&self.argv);
        }
        self
    }

    /// Replaces the action's default with what is known, such as that a copy is outdated.
    #[must_use]
    pub fn giving_up_data(self, gives_up_data: bool) -> Self {
        let loses = if gives_up_data { self.action.loss() } else { Loss::Nothing };
        Self { gives_up_data, loses, ..self }
    }

    /// Replaces the loss of a step that gives up data.
    #[must_use]
    pub fn losing(self, loses: Loss) -> Self {
        Self { loses, ..self }
    }

    /// Returns the step without `--lost` and `--backup`.
    #[must_use]
    pub fn unguarded(&self) -> Self {
        let (_, argv) = self.action.form();
        Self { command: command_line(&argv), argv, agent: None, backup: None, ..self.clone() }
    }

    /// Returns the text, with its condition and a warning if the step loses data.
    #[must_use]
    pub fn label(&self) -> String {
        let condition = if self.needs_machine_off { "; first switch the machine off" } else { "" };
        let warning = if self.loses == Loss::Nothing { "" } else { " (gives up data)" };
        format!("{}{condition}{warning}", self.text)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.label())?;
        self.command.iter().try_for_each(|command| write!(f, ": {command}"))
    }
}

/// Alternatives, best first: take the first one that is possible, and then look again. Those that
/// keep all data always precede the others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Step>")]
pub struct Steps(Vec<Step>);

impl From<Vec<Step>> for Steps {
    fn from(mut steps: Vec<Step>) -> Self {
        // Masters of earlier releases send only `gives_up_data`.
        steps.iter_mut().filter(|it| !it.gives_up_data).for_each(|it| it.loses = Loss::Nothing);
        steps.sort_by_key(|step| step.gives_up_data);
        Self(steps)
    }
}

impl From<Step> for Steps {
    fn from(step: Step) -> Self {
        Self(vec![step])
    }
}

impl FromIterator<Step> for Steps {
    fn from_iter<I: IntoIterator<Item = Step>>(steps: I) -> Self {
        Vec::from_iter(steps).into()
    }
}

impl Deref for Steps {
    type Target = [Step];

    fn deref(&self) -> &[Step] {
        &self.0
    }
}

impl fmt::Display for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(Step::to_string).collect::<Vec<_>>().join("; "))
    }
}
