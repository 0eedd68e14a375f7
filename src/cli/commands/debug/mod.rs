//! `holdfast debug log|state|bundle`: what stands in a work directory that no master has open, one
//! JSON value a line; and all that helps somebody else to find a fault. Next: `debug/bundle.rs`.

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

/// The commands of this noun.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// The entries of the log, and before them whose it is and how far it reaches
    #[command(after_help = "Example: holdfast debug log --work-dir m1 --from 100")]
    Log {
        /// The directory of a master that does not run
        #[arg(long, value_name = "DIR")]
        work_dir: PathBuf,
        /// The first entry
        #[arg(long, value_name = "INDEX", default_value_t = 0)]
        from: u64,
        /// The last entry
        #[arg(long, value_name = "INDEX", default_value_t = u64::MAX, hide_default_value = true)]
        to: u64,
    },
    /// The state, as rows of a snapshot
    #[command(after_help = "Example: holdfast debug state --work-dir m1")]
    State {
        /// The directory of a master that does not run
        #[arg(long, value_name = "DIR")]
        work_dir: PathBuf,
        /// After this entry [default: the last one known to be committed]
        #[arg(long, value_name = "INDEX")]
        at: Option<u64>,
    },
    #[command(after_help = "Example: holdfast debug bundle --out holdfast.tar.gz")]
    Bundle(bundle::Bundle),
}

/// Runs one.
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
    let Dump { lines, damage } = dumped.map_err(|error| Failure::Refused(exit::chain(error)))?;
    for line in lines {
        print(&format!("{line}\n"))?;
    }
    damage.map_or(Ok(()), |damage| Err(Failure::Refused(damage)))
}
