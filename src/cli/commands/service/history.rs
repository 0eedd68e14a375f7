//! `service history` and `service revert`.

use clap::Args;
use schema::{RevertService, routes};

use super::change::Change;
use crate::cli::client::Client;
use crate::cli::listing::Listing;
use crate::cli::output::{Output, cell, row, time};
use crate::exit::Failure;

pub(super) async fn list(client: &mut Client, service: &str) -> Result<Listing, Failure> {
    let history = client.get(routes::get_service_history(service)).await?;
    let rows = history.versions.iter().map(|it| {
        let (applied, changes) = (time::date(it.applied_at), it.differences.join("; "));
        row![it.version, it.revision, applied, cell(&it.principal), changes]
    });
    let columns = "VERSION, REVISION, APPLIED, PRINCIPAL, CHANGES";
    Ok(Listing::new(columns, rows, history.json()["versions"].take()))
}

/// The arguments of `service revert`.
#[derive(Debug, Args)]
pub(crate) struct Revert {
    /// Name of the service
    #[arg(value_parser = super::name)]
    service: String,
    /// A version from `service history`, not a revision [default: the one before the current]
    #[arg(value_name = "VERSION")]
    number: Option<u64>,
    /// Confirm a change that can lose data: a smaller or removed volume, or another role
    #[arg(long)]
    allow_data_loss: bool,
    /// Stop instances although the service's disruption budget is used up
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    change: Change,
}

impl Revert {
    pub(super) async fn run(self, client: &mut Client, output: Output) -> Result<(), Failure> {
        let Self { service, number, allow_data_loss, force, change } = self;
        // The request names its version, so that a repeated one does not undo the first.
        let version = if let Some(number) = number {
            number
        } else {
            let history = client.get(routes::get_service_history(&service)).await?;
            let previous = history.versions.iter().nth_back(1).map(|it| it.version);
            let found = previous.ok_or_else(|| {
                Failure::Refused(format!("service {service} has no earlier version"))
            });
            client.recall("version", found).await?
        };
        let request = routes::revert_service(&service, &RevertService { version });
        let request = request.flag("allow_data_loss", allow_data_loss).flag("force", force);
        change.send(client, output, request).await
    }
}
