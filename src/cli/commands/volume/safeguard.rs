//! `holdfast volume protect|unprotect|restore` and `destroy --grace`: safeguards against accidental
//! destruction.

use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::cli::client::Client;
use crate::cli::mutation::{IfVersion, Mutation};
use crate::cli::output::Output;
use crate::cli::resolve::volume::{Volume, VolumeSelector};
use crate::exit::Failure;

const CALL: &str = "SAFEGUARD_VOLUMES";

/// Flags of commands that change the safeguard of a volume.
#[derive(Debug, Args)]
pub(crate) struct SafeguardArgs {
    #[command(flatten)]
    pub(super) which: VolumeSelector,
    #[command(flatten)]
    pub(super) version: IfVersion,
    #[command(flatten)]
    pub(super) mutation: Mutation,
}

impl SafeguardArgs {
    pub(super) async fn send(
        &self,
        client: &mut Client,
        output: Output,
        change: &str,
    ) -> Result<(), Failure> {
        let Volume { agent_id: agent, reserved: volume, .. } = match change {
            "RESTORE" => self.which.find_trashed(client).await?,
            _ => self.which.find(client).await?,
        };
        let body =
            json!({"agent_id": {"value": agent}, "volumes": [volume.json], "change": change});
        self.mutation.execute(client, output, &self.version, CALL, body).await
    }
}

/// Moves a volume to the trash, to be destroyed after `grace`.
pub(super) async fn trash(
    client: &mut Client,
    output: Output,
    args: &SafeguardArgs,
    grace: Duration,
) -> Result<(), Failure> {
    let Volume { agent_id: agent, reserved: volume, .. } = args.which.find(client).await?;
    let nanoseconds = u64::try_from(grace.as_nanos()).unwrap_or(u64::MAX).min(i64::MAX as u64);
    let body = json!({
        "agent_id": {"value": agent}, "volumes": [volume.json], "change": "TRASH",
        "grace_period": {"nanoseconds": nanoseconds},
    });
    args.mutation.execute(client, output, &args.version, CALL, body).await
}
