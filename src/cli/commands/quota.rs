//! `holdfast quota list|set|remove`.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use edge::input::declaration;
use proto::mesos::v1::{self, quota::QuotaConfig};
use resources::resource::quantity::{Limits, Quantities};
use resources::resource::value::Scalar;
use resources::types::role::Role;
use schema::mesos::{Quotas, Roles};
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::client::call::mesos_call;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::Mutation;
use crate::cli::output::{Output, cell, escape, human, print_warnings, row};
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
                Ok(list(client.get_path(Quotas::PATH).await?, &client.get_path(Roles::PATH).await?))
            };
            view.show(client, output, fetch).await
        }
        Command::Set(set) => {
            let config = config(&set)?;
            let warnings = dropped(client, &config).await;
            let warnings = client.recall("dropped", warnings).await?;
            let (force, quota_configs) = (Some(set.force), vec![config]);
            let call = mesos_call!(update_quota, UpdateQuota { force, quota_configs });
            let done = format!("quota of role {} set", set.role);
            set.mutation.send(client, output, call, None, &done).await?;
            print_warnings(&warnings);
            Ok(())
        }
        Command::Remove(Remove { role, yes, mutation }) => {
            mutation.confirm(yes, &format!("Remove the quota of role {role}?"))?;
            let call = mesos_call!(remove_quota, RemoveQuota { role: role.to_string() });
            let done = format!("quota of role {role} removed");
            mutation.send(client, output, call, None, &done).await
        }
    }
}

fn config(set: &Set) -> Result<QuotaConfig, Failure> {
    if set.guarantee.is_empty() && set.limit.0.is_empty() {
        let text = "expected --guarantee or --limit; to remove a quota, see: holdfast quota remove";
        return Err(Failure::Usage(text.to_owned()));
    }
    let limits = set.limit.0.iter().map(|(name, amount)| (name.as_str(), *amount));
    let names = set.guarantee.iter().chain(limits.clone()).map(|(name, _)| name);
    for warning in names.filter_map(declaration::name_warning) {
        anstream::eprintln!("warning: {warning}");
    }
    let entry =
        |(name, it): (&str, Scalar)| (name.to_owned(), v1::value::Scalar { value: it.to_f64() });
    let guarantees = set.guarantee.iter().map(entry).collect();
    Ok(QuotaConfig { role: set.role.to_string(), guarantees, limits: limits.map(entry).collect() })
}

/// Describes the parts of a role's quota that a new one leaves out, if the caller may read them.
async fn dropped(client: &mut Client, new: &QuotaConfig) -> Result<Vec<String>, Failure> {
    let configs = match client.get_path::<Quotas>(Quotas::PATH).await {
        Err(Failure::Refused(_)) => None,
        quotas => quotas?.configs,
    };
    let Some(old) = configs.iter().flatten().find(|it| it.role == new.role) else {
        return Ok(Vec::new());
    };
    let parts =
        [("guarantee", &old.guarantees, &new.guarantees), ("limit", &old.limits, &new.limits)];
    let warnings = parts.into_iter().filter_map(|(flag, before, after)| {
        let mut lost = before.clone();
        lost.retain(|name, _| !after.contains_key(name));
        let text = amounts(&lost);
        (!lost.is_empty())
            .then(|| format!("this drops the {flag} of {text}; to keep it, list it in --{flag}"))
    });
    Ok(warnings.collect())
}

/// Warns of each limit that the top-level roles of these roles now exceed: an operator's RESERVE
/// is accepted above a limit, as in Mesos. A caller who may not read quotas gets no warning.
pub(super) async fn warn_above_limits(client: &mut Client, roles: &[&str]) {
    if roles.is_empty() {
        return;
    }
    let is_affected = |name: &str| roles.iter().any(|role| role.split('/').next() == Some(name));
    // `/roles` sums over all agents, so it is read only where there is a quota.
    let Ok(Quotas { configs, .. }) = client.get_path(Quotas::PATH).await else { return };
    if !configs.iter().flatten().any(|it| is_affected(&it.role)) {
        return;
    }
    let Ok(Roles { roles: all }) = client.get_path(Roles::PATH).await else { return };
    for role in all.iter().filter(|it| is_affected(&it.name)) {
        for (name, limit) in &role.quota.limit {
            let amounts = role.quota.consumed.get(name).and_then(Value::as_f64).zip(limit.as_f64());
            if let Some((consumed, limit)) = amounts.filter(|(consumed, limit)| consumed > limit) {
                let role = escape::line(&role.name);
                let [consumed, limit] = [consumed, limit]
                    .map(|amount| escape::line(human::amount(name, &amount.to_string())));
                anstream::eprintln!(
                    "warning: role {role} now consumes {consumed}, above its limit of {limit}; \
                     reserve less, or raise the limit with `holdfast quota set`"
                );
            }
        }
    }
}

fn list(quotas: Quotas, Roles { roles }: &Roles) -> Listing {
    let configs = quotas.configs.unwrap_or_default();
    let rows = configs.iter().map(|it| {
        let role = roles.iter().find(|role| role.name == it.role);
        let consumed = role.map(|role| resource::summary(&role.quota.consumed));
        row![it.role, amounts(&it.guarantees), amounts(&it.limits), cell(&consumed)]
    });
    Listing::new("ROLE, GUARANTEE, LIMIT, CONSUMED", rows, json!(configs))
}

pub(super) fn amounts(scalars: &BTreeMap<String, schema::Scalar>) -> String {
    resource::amounts(scalars.iter().map(|(name, scalar)| (name, scalar.value)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn a_row() {
        let quotas = json!({"configs": [{"role": "ads", "guarantees": {"cpus": {"value": 1.5}},
            "limits": {"cpus": {"value": 2.0}, "mem": {"value": 0.0}}}]});
        let roles = json!({"roles": [{"name": "web"},
            {"name": "ads", "quota": {"consumed": {"cpus": 1.0}}}]});
        let expected = ["ads", "cpus 1.5", "cpus 2, mem 0 MiB", "cpus 1"];
        assert_eq!(list(parsed(quotas), &parsed(roles)).rows, [expected.map(str::to_owned)]);
    }
}
