//! `holdfast weight list|set`.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use resources::cluster::weight::Weight;
use resources::types::role::Role;
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::Mutation;
use crate::cli::output::{Output, text};
use crate::exit::Failure;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the configured weights; other roles have weight 1
    #[command(after_help = "Example: holdfast weight list")]
    List(ListFlags),
    /// Set role weights, which scale each role's fair share relative to its siblings
    #[command(after_help = "Example: holdfast weight set ads=2 web=1.5")]
    Set(Set),
}

/// Flags of `weight set`.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Roles with their weights; `*` may have one, too
    #[arg(required = true, value_name = "ROLE=WEIGHT", value_parser = parse_weight)]
    weights: Vec<(Role, Weight)>,
    #[command(flatten)]
    mutation: Mutation,
}

fn parse_weight(text: &str) -> Result<(Role, Weight), String> {
    let (role, weight) = text.rsplit_once('=').ok_or("expected role=weight")?;
    let role = Role::parse(role).map_err(|error| error.to_string())?;
    let weight = weight.parse::<Weight>().map_err(|error| error.to_string())?;
    Ok((role, weight))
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
                let response = client.get("/weights").await?;
                Ok(list(response.as_array().map_or(&[], Vec::as_slice)))
            };
            view.show(client, output, fetch).await
        }
        Command::Set(set) => {
            let call = update(set.weights)?;
            set.mutation.send(client, output, "/api/v1", &call, None).await
        }
    }
}

fn update(weights: Vec<(Role, Weight)>) -> Result<Value, Failure> {
    let mut known = BTreeMap::new();
    for (role, weight) in weights {
        if known.insert(role.clone(), weight).is_some() {
            return Err(Failure::Usage(format!("role {role} is given twice")));
        }
    }
    let infos = known
        .iter()
        .map(|(role, weight)| json!({"role": role.as_str(), "weight": weight.to_f64()}));
    let infos: Vec<Value> = infos.collect();
    Ok(json!({"type": "UPDATE_WEIGHTS", "update_weights": {"weight_infos": infos}}))
}

fn list(weights: &[Value]) -> Listing {
    let cells = |entry: &Value| {
        let weight = entry["weight"].to_string();
        vec![text(&entry["role"]), weight.trim_end_matches(".0").to_owned()]
    };
    let rows = weights.iter().map(cells).collect();
    Listing { headers: vec!["ROLE", "WEIGHT"], default_columns: 2, rows, json: json!(weights) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_become_a_call() {
        for bad in ["ads", "ads=", "ads=0", "ads=-1", "a//b=1", "=1"] {
            assert!(parse_weight(bad).is_err(), "{bad}");
        }
        let weights = vec![parse_weight("ads=2.5").unwrap(), parse_weight("*=1").unwrap()];
        let expected = json!([{"role": "*", "weight": 1.0}, {"role": "ads", "weight": 2.5}]);
        let call = update(weights.clone()).unwrap();
        assert_eq!(call["update_weights"]["weight_infos"], expected);
        let twice = [weights.clone(), weights].concat();
        assert!(matches!(update(twice), Err(Failure::Usage(_))));
        assert_eq!(list(expected.as_array().unwrap()).rows[1], ["ads", "2.5"]);
    }
}
