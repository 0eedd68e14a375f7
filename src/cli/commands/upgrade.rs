//! `holdfast upgrade status|finish`. The status comes from each master, so it covers all releases.

use clap::Subcommand;
use master::state::command::level;
use schema::{FinishUpgrade, routes};
use serde_json::{Value, json};

use super::status::{self, ServerStatus, responses};
use crate::cli::client::{Client, decode};
use crate::cli::listing::Listing;
use crate::cli::mutation::{Mutation, show_dry_run};
use crate::cli::output::{Output, Screen, print, print_data, print_result, row};
use crate::exit::Failure;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the release of each master, and whether the upgrade is finished
    #[command(after_help = "Example: holdfast upgrade status")]
    Status,
    /// Enable the features of the new release. No master can go back after that
    #[command(after_help = "Example: holdfast upgrade finish --dry-run")]
    Finish {
        /// Accepted for scripts; this command has no confirmation prompt
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        mutation: Mutation,
    },
}

/// The feature levels of the masters that answer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Upgrade {
    active: u32,
    oldest: u32,
    newest: u32,
}

impl Upgrade {
    pub(super) fn of(servers: &[ServerStatus]) -> Option<Self> {
        let known = || responses(servers).map(|it| it.level_known);
        // A master that lags may not have applied the last rise.
        let active = responses(servers).map(|it| it.level).max()?;
        Some(Self { active, oldest: known().min()?, newest: known().max()? })
    }

    pub(super) const fn is_finished(self) -> bool {
        self.active >= self.newest
    }

    pub(super) fn json(self) -> Value {
        json!({"finished": self.is_finished(), "level": self.active, "level_known": self.newest})
    }

    pub(super) fn summary(self) -> String {
        let Self { active, oldest, newest } = self;
        if self.is_finished() {
            return format!("feature level {active} is active; there is no upgrade to finish\n");
        }
        let next = if active == level::FIRST {
            "it rises once every master has answered"
        } else if oldest < newest {
            "upgrade the other masters, then run: holdfast upgrade finish"
        } else {
            "the masters can go back until you run: holdfast upgrade finish"
        };
        format!("feature level {active} of {newest} is active; {next}\n")
    }
}

/// Runs a subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    let servers = status::all(client).await;
    match command {
        Command::Status => {
            if responses(&servers).next().is_none() {
                // Fails with the cause and its exit code.
                client.get(routes::get_server()).await?;
            }
            show(output, &servers)
        }
        Command::Finish { mutation, .. } => {
            check_releases(&servers)?;
            finish(client, output, &mutation).await
        }
    }
}

fn show(output: Output, servers: &[ServerStatus]) -> Result<(), Failure> {
    let silent = || Failure::NoLeader("no master answers".to_owned());
    let upgrade = Upgrade::of(servers).ok_or_else(silent)?;
    if output.is_data() {
        let mut data = upgrade.json();
        data["servers"] = status::list(servers).json;
        return print_data(output, &data);
    }
    let rows = servers.iter().map(|(address, status)| match status {
        Ok(it) => row![it.id, address, it.version, it.level_known],
        Err(error) => row!["", address, format!("({error})"), ""],
    });
    let table = Listing::new("ID, ADDRESS, VERSION, SUPPORTS", rows, Value::Null);
    print(&format!("{}\n{}", table.text(output, Screen::of_output())?, upgrade.summary()))
}

/// Names the masters that lack the route, and would only answer 404. The leader checks the rest.
fn check_releases(servers: &[ServerStatus]) -> Result<(), Failure> {
    let old = responses(servers).filter(|it| it.level_known < level::MANUAL_FINISH);
    let old: Vec<String> =
        old.map(|it| format!("master {} at {} runs {}", it.id, it.advertise, it.version)).collect();
    if old.is_empty() {
        return Ok(());
    }
    let old = old.join(", ");
    Err(Failure::Conflict(format!("cannot finish the upgrade: {old}; upgrade all masters first")))
}

async fn finish(client: &mut Client, output: Output, mutation: &Mutation) -> Result<(), Failure> {
    let call = routes::finish_upgrade(&FinishUpgrade::default());
    if mutation.is_dry_run() {
        return show_dry_run(&decode(mutation.submit(client, call).await?)?, output);
    }
    let done = mutation.execute(client, call).await?;
    let line = if done.level == done.previous_level {
        format!("the upgrade is already finished: feature level {} is active", done.level)
    } else {
        format!("upgrade finished: feature level {} is active", done.level)
    };
    print_result(output, &done.json(), &line)
}
