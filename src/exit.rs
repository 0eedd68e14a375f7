//! Failures and their exit codes (docs/start/cli.md). A failure is one line on standard error, with
//! any details from the master indented below it.

use std::process::ExitCode;

use crate::cli::output::escape;
use crate::telemetry;

/// Indentation that marks a detail line.
pub(crate) const DETAIL_INDENT: &str = "  ";

/// The reason that a command exits early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// Help or version text, printed to standard output: 0.
    Help(String),
    /// Refused, or impossible on this machine: 1.
    Refused(String),
    /// A wrong flag, environment value or file named by a flag: 2.
    Usage(String),
    /// No leader or no quorum within the time given: 3.
    NoLeader(String),
    /// The outcome of a mutating call is unknown: 4.
    Unknown(String),
    /// In conflict with the cluster's state: 5.
    Conflict(String),
    /// The exit code of a command that ran in the cluster. Nothing is printed.
    Exit(u8),
}

/// The exit code of `apply --check` if the cluster differs from the file.
pub(crate) const DRIFT: u8 = 6;
/// A shell's exit code for a command that SIGINT has ended.
pub(crate) const INTERRUPTED: u8 = 130;
/// A shell's exit code for a command that SIGPIPE has ended.
pub(crate) const BROKEN_PIPE: u8 = 141;

/// Passes on the exit code of a command that ran in the cluster.
pub(crate) fn with_code(code: u8) -> Result<(), Failure> {
    if code == 0 { Ok(()) } else { Err(Failure::Exit(code)) }
}

impl Failure {
    fn parts(&self) -> (u8, &str) {
        match self {
            Self::Help(text) => (0, text),
            Self::Refused(text) => (1, text),
            Self::Usage(text) => (2, text),
            Self::NoLeader(text) => (3, text),
            Self::Unknown(text) => (4, text),
            Self::Conflict(text) => (5, text),
            Self::Exit(code) => (*code, ""),
        }
    }

    /// Returns the message.
    pub(crate) fn text(&self) -> &str {
        self.parts().1
    }

    /// Adds a detail line to the message of a refusal.
    pub(crate) fn add_detail(&mut self, line: &str) {
        if let Self::Refused(text) | Self::Conflict(text) = self {
            text.extend(["\n", DETAIL_INDENT, escape::line(line).as_str()]);
        }
    }

    /// Prints the message to standard error.
    pub(crate) fn report(&self) {
        anstream::eprint!("{}", self.lines());
    }

    fn lines(&self) -> String {
        format!("holdfast: {}\n", format_failure(self.text()))
    }
}

/// Prints the failure, if any, and returns the exit code.
pub(crate) fn code(result: Result<(), Failure>) -> ExitCode {
    let Err(failure) = result else {
        telemetry::finish("");
        return ExitCode::SUCCESS;
    };
    let (code, _) = failure.parts();
    if let Failure::Help(text) = &failure {
        // A closed pipe (`| head`) is not an error.
        let _ = crate::cli::print(text);
    } else if !matches!(failure, Failure::Exit(_)) {
        telemetry::finish(&failure.lines());
    }
    ExitCode::from(code)
}

/// Joins the message into one line, followed by the detail lines.
fn format_failure(text: &str) -> String {
    let (details, message): (Vec<&str>, Vec<&str>) =
        text.lines().filter(|l| !l.trim().is_empty()).partition(|l| l.starts_with(DETAIL_INDENT));
    let message: Vec<&str> = message.into_iter().map(str::trim).collect();
    std::iter::once(message.join(" "))
        .chain(details.into_iter().map(str::to_owned))
        .map(escape::line)
        .collect::<Vec<_>>()
        .join("\n")
}

/// An error with its causes as one line, each cause once.
pub(crate) fn error_chain(error: impl std::error::Error) -> String {
    let mut line = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let text = cause.to_string();
        if !line.contains(&text) {
            line = format!("{line}: {text}");
        }
        source = cause.source();
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_and_details() {
        assert_eq!(format_failure("a\n b\n\nc"), "a b c");
        assert_eq!(format_failure("a\rb\x1b[2J\n  c\x07"), "a\\rb\\u001b[2J\n  c\\u0007");
        assert_eq!(format_failure("a\n  wanted: x\n  next: y\n"), "a\n  wanted: x\n  next: y");
    }
}
