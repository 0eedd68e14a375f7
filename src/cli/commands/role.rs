//! `holdfast role list|guard|unguard`.

use clap::{Args, Subcommand};
use resources::types::role::Role;
use schema::mesos::Roles;
use schema::{GuardRole, OperatorCall, routes};
use serde_json::json;

use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::Mutation;
use crate::cli::output::{Output, row, yes_no};
use crate::cli::resource;
use crate::exit::Failure;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the roles in use or configured, and their ancestors (or the masters' --roles, if set)
    #[command(after_help = "Example: holdfast role list")]
    List(ListFlags),
    /// Offer a role's reservations and volumes only to frameworks of the principal that made them
    #[command(after_help = "Example: holdfast role guard ads")]
    Guard(Guard),
    /// Offer a role's reservations and volumes to all of its frameworks again
    #[command(after_help = "Example: holdfast role unguard ads")]
    Unguard(Guard),
}

/// Flags of `role guard` and `role unguard`.
#[derive(Debug, Args)]
pub(crate) struct Guard {
    /// The role
    #[arg(value_parser = resource::role)]
    role: Role,
    #[command(flatten)]
    mutation: Mutation,
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    match &command {
        Command::List(view) => {
            let fetch = async |client: &mut Client| Ok(list(&client.get_path(Roles::PATH).await?));
            view.show(client, output, fetch).await
        }
        Command::Guard(guard) | Command::Unguard(guard) => {
            let guarded = matches!(command, Command::Guard(_));
            let guard_role = GuardRole { role: guard.role.to_string(), guarded };
            let call = routes::operator_call(&OperatorCall::GuardRole { guard_role });
            let done =
                format!("role {} {}", guard.role, if guarded { "guarded" } else { "unguarded" });
            guard.mutation.send(client, output, call, None, &done).await
        }
    }
}

fn list(Roles { roles }: &Roles) -> Listing {
    let rows = roles.iter().map(|it| {
        let mut row = row![it.name, it.weight, it.frameworks.len()];
        let amounts = [&it.reserved, &it.allocated, &it.offered, &it.quota.guarantee];
        row.extend(amounts.map(resource::summary));
        row.extend(row![resource::amounts(&it.quota.limit), yes_no(it.guarded)]);
        row
    });
    let columns =
        "ROLE, WEIGHT, FRAMEWORKS, RESERVED, ALLOCATED | OFFERED, GUARANTEE, LIMIT, GUARDED";
    Listing::new(columns, rows, json!(roles))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn a_row() {
        let role = json!({"name": "ads", "weight": 1.0, "frameworks": ["c-0001"],
            "reserved": {"disk": 100.0}, "allocated": {}, "offered": {"cpus": 1.5},
            "quota": {"limit": {"mem": 0.0}}, "a_future_key": 1});
        let expected = ["ads", "1", "1", "disk 100 MiB", "", "cpus 1.5", "", "mem 0 MiB", "no"];
        let listing = list(&parsed(json!({"roles": [role]})));
        assert_eq!(listing.rows[0], expected);
        assert_eq!(listing.json, json!([role]));
    }
}
