//! `holdfast volume protect|unprotect|restore` and `destroy --grace`: safeguards against accidental
//! destruction.

use std::time::Duration;

use clap::Args;
use schema::routes::{self, Endpoint};
use schema::{DurationInfo, Empty, OperatorCall, SafeguardChange, SafeguardVolumes, Volume};

use crate::cli::client::Client;
use crate::cli::mutation::{IfVersion, Mutation};
use crate::cli::output::Output;
use crate::cli::resolve::volume::VolumeSelector;
use crate::exit::Failure;

/// Flags of commands that change the safeguard of a volume.
#[derive(Debug, Args)]
pub(crate) struct SafeguardArgs {
    #[command(flatten)]
    which: VolumeSelector,
    #[command(flatten)]
    version: IfVersion,
    #[command(flatten)]
    mutation: Mutation,
}

impl SafeguardArgs {
    pub(super) async fn send(
        &self,
        client: &mut Client,
        output: Output,
        change: SafeguardChange,
    ) -> Result<(), Failure> {
        let volume = match change {
            SafeguardChange::Restore => self.which.find_trashed(client).await?,
            SafeguardChange::Protect => self.which.find(client).await?,
            _ => self.which.find_to_give_up(client).await?,
        };
        let (call, done) = (call(&volume, change, None), confirmation(&volume, change));
        self.mutation.send(client, output, call, self.version.if_version, &done).await
    }
}

pub(super) fn confirmation(volume: &Volume, change: SafeguardChange) -> String {
    let result = match change {
        SafeguardChange::Protect => "protected",
        SafeguardChange::Unprotect => "unprotected",
        SafeguardChange::Trash => "moved to the trash",
        SafeguardChange::Restore => "restored from the trash",
    };
    format!("volume {} {result}", volume.id)
}

/// Builds the call. `grace` is the time for which a volume stays in the trash.
pub(super) fn call(
    volume: &Volume,
    change: SafeguardChange,
    grace: Option<Duration>,
) -> Endpoint<Empty> {
    let nanoseconds = grace.map(|grace| grace.as_nanos().try_into().unwrap_or(i64::MAX));
    let grace_period = nanoseconds.map(|nanoseconds| DurationInfo { nanoseconds });
    let (agent_id, volumes) = (volume.agent_id.as_str().into(), vec![volume.resource.clone()]);
    let safeguard_volumes = SafeguardVolumes { agent_id, volumes, change, grace_period };
    routes::operator_call(&OperatorCall::SafeguardVolumes { safeguard_volumes })
}
