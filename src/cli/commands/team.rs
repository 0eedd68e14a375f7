//! `holdfast team set|list|delete`, and the default role of a team's commands.

use clap::{Args, Subcommand};
use schema::{SetTeam, TeamStatus, routes};
use serde_json::json;

use crate::cli::client::{Client, decode};
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{Mutation, show_dry_run};
use crate::cli::output::{Output, cell, print_result, row};
use crate::exit::Failure;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Set a team's Unix users, backup directory or share; what is not given keeps its value
    #[command(after_help = "Example: holdfast team set ads --user ads --backup-dir /backups/ads")]
    Set(Set),
    /// List the teams, or your own
    #[command(after_help = "Example: holdfast team list")]
    List(ListFlags),
    /// Lift a team's confinement and free its users; its principals and services stay
    #[command(after_help = "Example: holdfast team delete ads")]
    Delete {
        /// The team's role
        role: String,
        #[command(flatten)]
        mutation: Mutation,
    },
}

/// Flags of `team set`.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// The team's role
    role: String,
    /// All Unix users that it may run as, and that no other team may; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    user: Option<Vec<String>>,
    /// The directory on the agents that holds its backups and no others; '' removes it
    #[arg(long, value_name = "DIR")]
    backup_dir: Option<String>,
    /// Its part of the limits on services, instances, secrets and backup jobs [default: 10]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(1..=100))]
    share: Option<u8>,
    /// Proceed although a service could then not restart or be backed up
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    mutation: Mutation,
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    let (call, mutation, role, done) = match command {
        Command::List(view) => {
            let fetch = async |client: &mut Client| {
                Ok(list(&client.get(routes::list_teams()).await?.value))
            };
            return view.show(client, output, fetch).await;
        }
        Command::Set(Set { role, user, backup_dir, share, force, mutation }) => {
            let mut body = SetTeam::default();
            (body.role, body.users, body.backup_dir, body.share) = (role, user, backup_dir, share);
            (routes::set_team(&body).flag("force", force), mutation, body.role, "updated")
        }
        Command::Delete { role, mutation } => {
            (routes::delete_team().query([("role", role.as_str())]), mutation, role, "deleted")
        }
    };
    let response = mutation.submit(client, call).await?;
    if mutation.is_dry_run() {
        return show_dry_run(&decode(response)?, output);
    }
    print_result(output, &json!({"role": role}), &format!("team {role} {done}"))
}

/// Returns the caller's role, if it is a team with exactly one. Any failure leaves the caller with
/// the error or the default that it has without a role.
pub(crate) async fn own_role(client: &mut Client, principal: Option<&str>) -> Option<String> {
    let principal = principal?;
    let mut teams = client.get(routes::list_teams()).await.ok()?.value;
    teams.retain(|team| team.principals.iter().any(|it| it == principal));
    teams.pop().filter(|_| teams.is_empty()).map(|team| team.role)
}

fn list(teams: &[TeamStatus]) -> Listing {
    let rows = teams.iter().map(|it| {
        let users = if it.users.is_empty() { "(any)".to_owned() } else { it.users.join(",") };
        let share = it.share.map(|percent| format!("{percent}%"));
        row![it.role, users, cell(&it.backup_dir), cell(&share), it.principals.join(",")]
    });
    Listing::new("ROLE, USERS, BACKUPS, SHARE, PRINCIPALS", rows, json!(teams))
}
