//! `holdfast debug log|state|bundle`: dumps a stopped master's log or state as JSON lines, or
//! collects a support bundle (`bundle.rs`) with secrets redacted (`secrets.rs`).

mod bundle;
mod secrets;

use std::path::PathBuf;

use clap::Subcommand;
use master::offline::dump;
use master::offline::dump::Dump;
use resources::types::id::LogIndex;

use crate::cli::client::Client;
use crate::cli::output::{Output, print};
use crate::exit::{self, Failure};

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Dump a stopped master's log entries, after a header with its identity and log range
    #[command(after_help = "Example: holdfast debug log --work-dir m1 --from 100")]
    Log {
        /// Work directory of a stopped master
        #[arg(long, value_name = "DIR")]
        work_dir: PathBuf,
        /// First log index to dump
        #[arg(long, value_name = "INDEX", default_value_t = 0)]
        from: u64,
        /// Last log index to dump
        #[arg(long, value_name = "INDEX", default_value_t = u64::MAX, hide_default_value = true)]
        to: u64,
    },
    /// Dump a stopped master's state as JSON lines
    #[command(after_help = "Example: holdfast debug state --work-dir m1")]
    State {
        /// Work directory of a stopped master
        #[arg(long, value_name = "DIR")]
        work_dir: PathBuf,
        /// Dump the state as of this log index [default: the last index known to be committed]
        #[arg(long, value_name = "INDEX")]
        at: Option<u64>,
    },
    #[command(after_help = "Example: holdfast debug bundle --out holdfast.tar.gz")]
    Bundle(bundle::Bundle),
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    let dumped = match command {
        Command::Log { work_dir, from, to } => {
            dump::log(&work_dir, LogIndex(from), LogIndex(to.max(from))).await
        }
        Command::State { work_dir, at } => dump::state(&work_dir, at.map(LogIndex)).await,
        Command::Bundle(bundle) => return bundle::run(client, output, &bundle).await,
    };
    let Dump { lines, damage } =
        dumped.map_err(|error| Failure::Refused(exit::error_chain(error)))?;
    for line in lines {
        print(&format!("{line}\n"))?;
    }
    damage.map_or(Ok(()), |damage| Err(Failure::Refused(damage)))
}
