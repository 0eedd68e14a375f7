//! `holdfast auth`: checks permissions, shows or replaces the ACLs, and hashes secrets.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use schema::Permission;
use schema::routes::{self, Endpoint};
use serde_json::{Value, json};

use crate::cli::client::{Client, decode};
use crate::cli::mutation::{Mutation, show_dry_run};
use crate::cli::output::{Output, print, print_data, print_result, yes_no};
use crate::exit::Failure;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Check whether the caller is allowed to perform an action
    #[command(name = "can-i", after_help = ACTIONS)]
    CanI(CanI),
    /// Show the active ACLs, or replace them on all masters
    #[command(after_help = "Example: holdfast auth acls --set acls.json")]
    Acls(Acls),
    /// Read a secret from standard input and print its hash for the --credentials file
    #[command(after_help = "Example: holdfast auth hash < secret.txt")]
    Hash,
}

/// For `--help`.
const ACTIONS: &str = "\
An action is a key of the access control lists, such as reserve_resources, update_quotas or
manage_servers; reserve, unreserve, create, destroy and resize are short for the resource actions.
The object is a role, a principal or a user, as in the ACLs; it defaults to any.

Example: holdfast auth can-i reserve ads";

/// Flags of `auth can-i`.
#[derive(Debug, Args)]
pub(crate) struct CanI {
    /// Action to check
    action: String,
    /// Role, principal or user that the action applies to
    object: Option<String>,
    /// Check for this principal instead; requires permission to view the ACLs
    #[arg(long = "as", value_name = "PRINCIPAL")]
    other: Option<String>,
}

/// Flags of `auth acls`.
#[derive(Debug, Args)]
pub(crate) struct Acls {
    /// Replace the ACLs with this file, in Mesos' JSON format or as this command prints them
    #[arg(long, value_name = "FILE", conflicts_with = "reset")]
    set: Option<std::path::PathBuf>,
    /// Revert to each master's --acls file
    #[arg(long)]
    reset: bool,
    /// Apply even if the caller loses the right to change the ACLs
    #[arg(long, requires = "set")]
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
    match command {
        Command::CanI(args) => can_i(client, output, &args).await,
        Command::Acls(args) => acls(client, output, args).await,
        Command::Hash => hash(),
    }
}

async fn can_i(client: &mut Client, output: Output, args: &CanI) -> Result<(), Failure> {
    let response = client.get(check(args)).await?;
    print_result(output, &response.json(), yes_no(response.allowed))?;
    if response.allowed { Ok(()) } else { Err(Failure::Refused("not allowed".to_owned())) }
}

fn check(args: &CanI) -> Endpoint<Permission> {
    let action = match args.action.as_str() {
        "reserve" => "reserve_resources",
        "unreserve" => "unreserve_resources",
        "create" => "create_volumes",
        "destroy" => "destroy_volumes",
        "resize" => "resize_volumes",
        key => key,
    };
    let given = [("object", &args.object), ("principal", &args.other)];
    let given = given.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?)));
    routes::check_permission().query([("action", action)]).query(given)
}

async fn acls(client: &mut Client, output: Output, args: Acls) -> Result<(), Failure> {
    let lists: Value = match &args.set {
        None if !args.reset => {
            return print_data(output, &client.get(routes::get_acls()).await?.json());
        }
        None => json!(null),
        Some(path) => {
            let usage = |error: &dyn std::fmt::Display| {
                Failure::Usage(format!("--set {}: {error}", path.display()))
            };
            let mut lists: Value = crate::document::read(path).map_err(|error| usage(&error))?;
            // The output of `auth acls` has the lists beside their source.
            let keys = lists.as_object().map(|it| it.keys().map(String::as_str).collect());
            if keys == Some(BTreeSet::from(["acls", "source"])) {
                lists["acls"].take()
            } else {
                lists
            }
        }
    };
    let call = routes::set_acls(&None).text(lists.to_string()).flag("force", args.force);
    let response = args.mutation.submit(client, call).await?;
    if args.mutation.is_dry_run() {
        show_dry_run(&decode(response)?, output)
    } else {
        print("ACLs updated\n")
    }
}

/// Reads the secret from standard input, so that it does not appear in the process list.
fn hash() -> Result<(), Failure> {
    let mut secret = String::new();
    std::io::stdin()
        .read_line(&mut secret)
        .map_err(|error| Failure::Usage(format!("standard input: {error}")))?;
    let secret = secret.trim_end_matches(['\r', '\n']);
    if secret.is_empty() {
        return Err(Failure::Usage("expected a secret on standard input".to_owned()));
    }
    print(&format!("{}\n", master::auth::hash(secret)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn can_i_paths() {
        let ask = |action: &str, object: Option<&str>, other: Option<&str>| {
            let [object, other] = [object, other].map(|text| text.map(str::to_owned));
            check(&CanI { action: action.to_owned(), object, other }).path
        };
        assert_eq!(
            ask("reserve", Some("a/b c"), None),
            "/api/v1/acls/may?action=reserve_resources&object=a/b%20c"
        );
        assert_eq!(
            ask("manage_servers", None, Some("ops&co")),
            "/api/v1/acls/may?action=manage_servers&principal=ops%26co"
        );
    }
}
