//! The programs that the agent starts: a task's command, and its own executable in another role.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The forms of a command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Program {
    /// A line for the shell.
    Shell(String),
    /// An executable and its arguments, including `argv[0]`.
    Exec(String, Vec<String>),
    /// The entrypoint of the image with these arguments, or with the image's if there are none.
    Entrypoint(Vec<String>),
}

/// The command that starts a supervisor.
#[derive(Debug, Clone)]
pub(crate) struct SupervisorCommand {
    /// The executable.
    pub(crate) path: PathBuf,
    /// Its arguments.
    pub(crate) arguments: Vec<String>,
}

impl SupervisorCommand {
    /// Returns the running executable, even if its file has since been replaced.
    pub(crate) fn current_exe() -> Self {
        Self { path: PathBuf::from("/proc/self/exe"), arguments: vec!["supervise".to_owned()] }
    }

    /// Returns the command that started this supervisor or keeper.
    pub(crate) fn of_this_process() -> Self {
        Self { arguments: std::env::args().skip(1).collect(), ..Self::current_exe() }
    }
}

/// The first message to a helper process, which reads it as the `JobOrder` of the same name.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) enum HelperRole {
    Keep,
    Enter,
    Help,
}
