//! `holdfast quota list|set|remove`.

use clap::{Args, Subcommand};
use edge::input::declaration;
use resources::resource::quantity::{Limits, Quantities};
use resources::resource::value::Scalar;
use resources::types::role::Role;
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::{Mutation, confirm};
use crate::cli::output::{Output, escape, human, text};
use crate::cli::resource;
use crate::exit::Failure;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the quotas, with what each role consumes
    #[command(after_help = "Example: holdfast quota list")]
    List(ListFlags),
    /// Set the quota of a role, replacing any existing quota
    #[command(after_help = "Example: holdfast quota set ads --guarantee 'cpus:4;mem:1024' \
                            --limit cpus:8")]
    Set(Set),
    /// Remove the quota of a role
    #[command(after_help = "Example: holdfast quota remove ads")]
    Remove(Remove),
}

/// Flags of `quota set`.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// A top-level role
    #[arg(value_parser = resource::role)]
    role: Role,
    /// Guaranteed resources, such as cpus:4;mem:1024
    #[arg(long, value_name = "LIST", default_value = "", value_parser = guarantees)]
    guarantee: Quantities,
    /// Resource limits; resources that are not listed are unlimited
    #[arg(long, value_name = "LIST", default_value = "", value_parser = limits)]
    limit: Limits,
    /// Apply even if the role already exceeds the limit, or the guarantees exceed the cluster's
    /// capacity
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    mutation: Mutation,
}

/// Flags of `quota remove`.
#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// The role
    #[arg(value_parser = resource::role)]
    role: Role,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    mutation: Mutation,
}

fn guarantees(text: &str) -> Result<Quantities, String> {
    Quantities::parse(&declaration::quantities(text)?).map_err(|error| error.to_string())
}

fn limits(text: &str) -> Result<Limits, String> {
    Limits::parse(&declaration::quantities(text)?).map_err(|error| error.to_string())
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    match command {
        Command::List(view) => {
            let fetch = async |client: &mut Client| {
                let quotas = client.get("/quota").await?;
                let roles = client.get("/roles").await?;
                Ok(list(&quotas, &roles))
            };
            view.show(client, output, fetch).await
        }
        Command::Set(set) => {
            let call = update(&set)?;
            set.mutation.send(client, output, "/api/v1", &call, None).await
        }
        Command::Remove(remove) => {
            if !(remove.yes || remove.mutation.is_dry_run()) {
                confirm(&format!("Remove the quota of role {}?", remove.role))?;
            }
            let call = json!({"type": "REMOVE_QUOTA",
                "remove_quota": {"role": remove.role.as_str()}});
            remove.mutation.send(client, output, "/api/v1", &call, None).await
        }
    }
}

fn update(set: &Set) -> Result<Value, Failure> {
    if set.guarantee.is_empty() && set.limit.0.is_empty() {
        let text = "expected --guarantee or --limit; to remove a quota, see: holdfast quota remove";
        return Err(Failure::Usage(text.to_owned()));
    }
    let limits = set.limit.0.iter().map(|(name, amount)| (name.as_str(), *amount));
    let names = set.guarantee.iter().chain(limits.clone()).map(|(name, _)| name);
    for warning in names.filter_map(declaration::name_warning) {
        eprintln!("warning: {warning}");
    }
    let config = json!({
        "role": set.role.as_str(),
        "guarantees": scalars(set.guarantee.iter()),
        "limits": scalars(limits),
    });
    Ok(json!({"type": "UPDATE_QUOTA",
        "update_quota": {"force": set.force, "quota_configs": [config]}}))
}

fn scalars<'a>(amounts: impl Iterator<Item = (&'a str, Scalar)>) -> Value {
    let entry =
        |(name, amount): (&str, Scalar)| (name.to_owned(), json!({"value": amount.to_f64()}));
    Value::Object(amounts.map(entry).collect())
}

/// Warns of each limit that the top-level roles of these roles now exceed: an operator's RESERVE
/// is accepted above a limit, as in Mesos. A caller who may not read quotas gets no warning.
pub(super) async fn warn_above_limits(client: &mut Client, roles: &[&str]) {
    if roles.is_empty() {
        return;
    }
    let is_affected =
        |name: &Value| roles.iter().any(|role| role.split('/').next() == name.as_str());
    // `/roles` sums over all agents, so it is read only where there is a quota.
    let Ok(quotas) = client.get("/quota").await else { return };
    if !quotas["configs"].as_array().into_iter().flatten().any(|it| is_affected(&it["role"])) {
        return;
    }
    let Ok(all) = client.get("/roles").await else { return };
    for role in all["roles"].as_array().into_iter().flatten().filter(|it| is_affected(&it["name"]))
    {
        for (name, limit) in role["quota"]["limit"].as_object().into_iter().flatten() {
            let amounts = role["quota"]["consumed"][name].as_f64().zip(limit.as_f64());
            if let Some((consumed, limit)) = amounts.filter(|(consumed, limit)| consumed > limit) {
                let role = escape::line(text(&role["name"]));
                let [consumed, limit] = [consumed, limit]
                    .map(|amount| escape::line(human::amount(name, &amount.to_string())));
                eprintln!(
                    "warning: role {role} now consumes {consumed}, above its limit of {limit}; \
                     reserve less, or raise the limit with `holdfast quota set`"
                );
            }
        }
    }
}

const HEADERS: [&str; 4] = ["ROLE", "GUARANTEE", "LIMIT", "CONSUMED"];

fn list(quotas: &Value, roles: &Value) -> Listing {
    let configs = quotas["configs"].as_array().map_or(&[][..], Vec::as_slice);
    let consumed = |role: &Value| {
        let mut roles = roles["roles"].as_array().into_iter().flatten();
        let entry = roles.find(|entry| entry["name"] == *role);
        entry.map(|entry| resource::summary(&entry["quota"]["consumed"])).unwrap_or_default()
    };
    let cells = |config: &Value| {
        vec![
            text(&config["role"]),
            amounts(&config["guarantees"]),
            amounts(&config["limits"]),
            consumed(&config["role"]),
        ]
    };
    let rows = configs.iter().map(cells).collect();
    Listing { headers: HEADERS.to_vec(), default_columns: 4, rows, json: json!(configs) }
}

/// Formats a map of `{"value": …}` scalars.
pub(super) fn amounts(scalars: &Value) -> String {
    let entries = scalars.as_object().into_iter().flatten();
    resource::amounts(entries.map(|(name, scalar)| (name, &scalar["value"])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row() {
        let quotas = json!({"configs": [{"role": "ads", "guarantees": {"cpus": {"value": 1.5}},
            "limits": {"cpus": {"value": 2.0}, "mem": {"value": 0.0}}}]});
        let roles = json!({"roles": [{"name": "web"},
            {"name": "ads", "quota": {"consumed": {"cpus": 1.0}}}]});
        let expected = ["ads", "cpus 1.5", "cpus 2, mem 0 MB", "cpus 1"];
        assert_eq!(list(&quotas, &roles).rows, [expected.map(str::to_owned)]);
    }
}
