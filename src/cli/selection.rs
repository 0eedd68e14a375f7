//! The `--field` and `--label` filters, which the master evaluates.

use std::collections::BTreeMap;

use clap::Args;

use super::client::Client;
use super::client::call::query;
use super::resolve::agent;
use crate::exit::Failure;

/// The operations endpoint, whose `state` filter accepts short names.
pub(super) const OPERATIONS: &str = "/api/v1/operations";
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
    /// Returns `path` with the filters as its query. Agent names are resolved to ids.
    pub(super) async fn path(&self, client: &mut Client, path: &str) -> Result<String, Failure> {
        self.path_with(client, path, &Labels::default()).await
    }

    /// Like `path`, with label filters too.
    pub(super) async fn path_with(
        &self,
        client: &mut Client,
        path: &str,
        labels: &Labels,
    ) -> Result<String, Failure> {
        let mut wanted = BTreeMap::new();
        for (name, value) in &self.fields {
            let value = match name.as_str() {
                AGENT_ID => agent::resolve(client, value).await?,
                "id" if path == agent::PATH => agent::resolve(client, value).await?,
                "state" if path == OPERATIONS => full_state(value),
                _ => value.clone(),
            };
            if wanted.insert(name.as_str(), value).is_some() {
                return Err(Failure::Usage(format!("--field {name}: given more than once")));
            }
        }
        if !labels.labels.is_empty() {
            wanted.insert("label", labels.labels.join(","));
        }
        Ok(query(path, wanted.iter().map(|(name, value)| (*name, value.as_str()))))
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
        Fields { fields }.path_with(&mut client, "/api/v1/x", &Labels { labels }).await
    }

    #[tokio::test]
    async fn paths() {
        assert_eq!(path(&[], &[]).await.unwrap(), "/api/v1/x");
        assert_eq!(
            path(&["role=a/b", "principal=me & you"], &["env=prod", "team"]).await.unwrap(),
            "/api/v1/x?label=env%3Dprod%2Cteam&principal=me%20%26%20you&role=a/b"
        );
        assert!(matches!(path(&["role=a", "role=b"], &[]).await, Err(Failure::Usage(_))));
        assert!(field("role").is_err() && field("=a").is_err());
    }
}
