//! The `--field` and `--label` filters, which the master evaluates.

use std::collections::BTreeMap;

use clap::Args;
use schema::routes::{self, Endpoint};

use super::client::Client;
use super::resolve::agent;
use crate::exit::Failure;

/// The field that holds an entry's agent id.
const AGENT_ID: &str = "agent_id";

/// The `--field` filter.
#[derive(Debug, Default, Args)]
pub(super) struct Fields {
    /// Filter by a field of the -o json output; may be repeated
    #[arg(long = "field", value_name = "NAME=VALUE", value_parser = field)]
    fields: Vec<(String, String)>,
}

/// The `--label` filter.
#[derive(Debug, Default, Args)]
pub(super) struct Labels {
    /// Filter by label; may be repeated
    #[arg(short = 'l', long = "label", value_name = "KEY[=VALUE]")]
    labels: Vec<String>,
}

fn field(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected name=value".to_owned()),
    }
}

impl Fields {
    /// Returns whether a filter selects by anything but the agent.
    pub(super) fn is_specific(&self) -> bool {
        self.fields.iter().any(|(name, _)| name != "agent" && name != AGENT_ID)
    }

    /// Adds the filters to the query of a list. Agent names are resolved to ids.
    pub(super) async fn filter<T>(
        &self,
        client: &mut Client,
        list: Endpoint<T>,
        labels: &Labels,
    ) -> Result<Endpoint<T>, Failure> {
        let mut wanted = BTreeMap::new();
        for (name, value) in &self.fields {
            let name = if name == "agent" { AGENT_ID } else { name };
            let value = match name {
                _ if name == AGENT_ID
                    || name == "id" && list.path == routes::list_agents().path =>
                {
                    let read = async |client: &mut Client| agent::resolve(client, value).await;
                    Box::pin(client.read_or_stale(read)).await.0?
                }
                "state" if list.path == routes::list_operations().path => full_state(value),
                _ => value.clone(),
            };
            if wanted.insert(name, value).is_some() {
                return Err(Failure::Usage(format!("--field {name}: given more than once")));
            }
        }
        if !labels.labels.is_empty() {
            wanted.insert(schema::filters::LABEL, labels.labels.join(","));
        }
        Ok(list.query(wanted.iter().map(|(name, value)| (*name, value.as_str()))))
    }
}

/// Expands a state given on the command line: `pending` becomes `OPERATION_PENDING`.
fn full_state(typed: &str) -> String {
    let state = typed.to_uppercase();
    let is_full = ["OPERATION_", "TRANSACTION_"].iter().any(|prefix| state.starts_with(prefix));
    if is_full { state } else { format!("OPERATION_{state}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn path(fields: &[&str], labels: &[&str]) -> Result<String, Failure> {
        let fields = fields.iter().map(|text| field(text).unwrap()).collect();
        let labels = labels.iter().map(|label| (*label).to_owned()).collect();
        let mut client = Client::new(vec!["127.0.0.1:1".to_owned()], None, None)?;
        let list = routes::list_volumes();
        Ok(Fields { fields }.filter(&mut client, list, &Labels { labels }).await?.path)
    }

    #[test]
    fn a_filter_by_agent_is_not_specific() {
        let is_specific = |texts: &[&str]| {
            Fields { fields: texts.iter().map(|text| field(text).unwrap()).collect() }.is_specific()
        };
        assert!(!is_specific(&[]) && !is_specific(&["agent=S0"]) && !is_specific(&["agent_id=S0"]));
        assert!(is_specific(&["drill=true"]) && is_specific(&["agent=S0", "state=pending"]));
    }

    #[tokio::test]
    async fn paths() {
        assert_eq!(path(&[], &[]).await.unwrap(), "/api/v1/volumes");
        assert_eq!(
            path(&["role=a/b", "principal=me & you"], &["env=prod", "team"]).await.unwrap(),
            "/api/v1/volumes?label=env%3Dprod%2Cteam&principal=me%20%26%20you&role=a/b"
        );
        assert!(matches!(path(&["role=a", "role=b"], &[]).await, Err(Failure::Usage(_))));
        assert!(field("role").is_err() && field("=a").is_err());
    }
}
