//! `holdfast weight list|set`.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use proto::mesos::v1::WeightInfo;
use resources::cluster::weight::Weight;
use resources::types::role::Role;
use schema::mesos::{self, Raw};
use serde_json::json;

use crate::cli::client::Client;
use crate::cli::client::call::mesos_call;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::mutation::Mutation;
use crate::cli::output::{Output, join, row};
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
            let fetch =
                async |client: &mut Client| Ok(list(&client.get_path(mesos::Weight::PATH).await?));
            view.show(client, output, fetch).await
        }
        Command::Set(set) => {
            let roles = join(set.weights.iter().map(|(role, _)| role.to_string()), ", ");
            let weight_infos = infos(set.weights)?;
            let call = mesos_call!(update_weights, UpdateWeights { weight_infos });
            let done = format!("weight set for {roles}");
            set.mutation.send(client, output, call, None, &done).await
        }
    }
}

fn infos(weights: Vec<(Role, Weight)>) -> Result<Vec<WeightInfo>, Failure> {
    let mut known = BTreeMap::new();
    for (role, weight) in weights {
        if known.insert(role.clone(), weight).is_some() {
            return Err(Failure::Usage(format!("role {role} is given twice")));
        }
    }
    let all = known.iter().map(|(role, weight)| (Some(role.to_string()), weight.to_f64()));
    Ok(all.map(|(role, weight)| WeightInfo { role, weight }).collect())
}

fn list(weights: &Raw<Vec<mesos::Weight>>) -> Listing {
    Listing::new("ROLE, WEIGHT", weights.iter().map(|it| row![it.role, it.weight]), json!(weights))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn arguments_become_a_call() {
        for bad in ["ads", "ads=", "ads=0", "ads=-1", "a//b=1", "=1"] {
            assert!(parse_weight(bad).is_err(), "{bad}");
        }
        let weights = vec![parse_weight("ads=2.5").unwrap(), parse_weight("*=1").unwrap()];
        let expected = json!([{"role": "*", "weight": 1.0}, {"role": "ads", "weight": 2.5}]);
        let weight_infos = infos(weights.clone()).unwrap();
        let body = mesos_call!(update_weights, UpdateWeights { weight_infos }).body.unwrap();
        let call: serde_json::Value = body.parse().unwrap();
        assert_eq!(call["type"], "UPDATE_WEIGHTS");
        assert_eq!(call["update_weights"]["weight_infos"], expected);
        let twice = [weights.clone(), weights].concat();
        assert!(matches!(infos(twice), Err(Failure::Usage(_))));
        assert_eq!(list(&parsed(expected)).rows[1], ["ads", "2.5"]);
    }
}
