//! `holdfast role list|guard|unguard`.

use clap::{Args, Subcommand};
use resources::types::role::Role;
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::Mutation;
use crate::cli::output::Output;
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
            let fetch = async |client: &mut Client| {
                let response = client.get("/roles").await?;
                Ok(list(response["roles"].as_array().map_or(&[], Vec::as_slice)))
            };
            view.show(client, output, fetch).await
        }
        Command::Guard(guard) | Command::Unguard(guard) => {
            let is_guarded = matches!(command, Command::Guard(_));
            let request = json!({"role": guard.role.as_str(), "guarded": is_guarded});
            let call = json!({"type": "GUARD_ROLE", "guard_role": request});
            guard.mutation.send(client, output, "/api/v1", &call, None).await
        }
    }
}

const HEADERS: [&str; 9] = [
    "ROLE",
    "WEIGHT",
    "FRAMEWORKS",
    "RESERVED",
    "ALLOCATED",
    "OFFERED",
    "GUARANTEE",
    "LIMIT",
    "GUARDED",
];

fn list(roles: &[Value]) -> Listing {
    let cells = |role: &Value| {
        vec![
            role["name"].as_str().unwrap_or_default().to_owned(),
            role["weight"].to_string().trim_end_matches(".0").to_owned(),
            role["frameworks"].as_array().map_or(0, Vec::len).to_string(),
            resource::summary(&role["reserved"]),
            resource::summary(&role["allocated"]),
            resource::summary(&role["offered"]),
            resource::summary(&role["quota"]["guarantee"]),
            resource::amounts(role["quota"]["limit"].as_object().into_iter().flatten()),
            if role["guarded"] == true { "yes" } else { "no" }.to_owned(),
        ]
    };
    let rows = roles.iter().map(cells).collect();
    Listing { headers: HEADERS.to_vec(), default_columns: 5, rows, json: json!(roles) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row() {
        let role = json!({"name": "ads", "weight": 1.0, "frameworks": ["c-0001"],
            "reserved": {"disk": 100.0}, "allocated": {}, "offered": {"cpus": 1.5},
            "quota": {"limit": {"mem": 0.0}}});
        let expected = ["ads", "1", "1", "disk 100 MB", "", "cpus 1.5", "", "mem 0 MB", "no"];
        assert_eq!(list(&[role]).rows[0], expected);
    }
}
