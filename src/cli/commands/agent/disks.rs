//! `holdfast agent adopt|release-disk`: take the volumes of a machine back, or do without them.

use std::path::Path;

use clap::Args;
use serde_json::json;

use super::lifecycle::Change;
use crate::cli::client::Client;
use crate::cli::output::{Output, print_result};
use crate::cli::resolve::agent::resolve_gone;
use crate::exit::Failure;

/// Flags of `agent adopt`.
#[derive(Debug, Args)]
pub(crate) struct Adopt {
    #[command(flatten)]
    change: Change,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl Adopt {
    pub(super) async fn run(&self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let id = resolve_gone(client, &self.change.agent).await?;
        let question = format!("Take back agent {id}, and accept its host's certificate again?");
        self.change.mutation.confirm(self.yes, &question)?;
        self.change
            .execute(client, output, schema::routes::adopt_agent(&id), &id, ("adopted", true))
            .await
    }
}

pub(super) fn release(root: &Path, output: Output) -> Result<(), Failure> {
    let path = root.display().to_string();
    ::agent::release_disk(root)
        .map_err(|error| Failure::Usage(format!("cannot release {path}: {error}")))?;
    let text = format!("the agent will use {path} as it is; no file was deleted");
    print_result(output, &json!({"path": path, "state": "released"}), &text)
}
