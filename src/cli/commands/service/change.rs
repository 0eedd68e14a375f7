//! The flags of the subcommands that change a service, and the code that sends the change and
//! prints its result.

use std::time::Duration;

use clap::Args;
use client::Request;
use schema::ServiceResponse;
use schema::routes::Endpoint;

use super::{show, wait};
use crate::cli::client::{Client, decode};
use crate::cli::mutation;
use crate::cli::output::{Output, print, print_data, print_line};
use crate::exit::{DETAIL_INDENT, Failure};

/// Flags of every subcommand that changes a service.
#[derive(Debug, Args)]
pub(crate) struct Change {
    /// Show the changes without executing anything
    #[arg(long)]
    dry_run: bool,
    /// Wait until all instances are up to date and healthy, or deleted; fails if the rollout halts
    /// or an instance keeps crashing
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait; the change itself continues
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = mutation::duration)]
    timeout: Duration,
    /// Idempotency key: repeating the command with the same key returns the first result instead of
    /// executing again [default: random]
    #[arg(long, value_name = "TEXT", value_parser = mutation::key)]
    key: Option<String>,
}

impl Change {
    /// Sends the request, prints what it changed, and waits if `--wait` was given.
    pub(super) async fn send(
        self,
        client: &mut Client,
        output: Output,
        endpoint: Endpoint<ServiceResponse, ServiceResponse>,
    ) -> Result<(), Failure> {
        let request = Request::from(endpoint.flag("dry_run", self.dry_run));
        let request = mutation::with_key(request, self.key.as_deref(), self.dry_run);
        let result =
            decode::<ServiceResponse>(client.execute(request.may_take(Duration::ZERO)).await?)?;
        let mut data = result.json();
        if !output.is_data() {
            print_result(&result, self.dry_run)?;
        }
        if self.wait && !self.dry_run {
            let service = wait::until_done(client, &result, self.timeout).await?;
            match service {
                Some(service) if output.is_data() => data["service"] = service.json(),
                Some(service) => print(&show::instances(&service, output)?)?,
                None => {}
            }
        }
        if output.is_data() { print_data(output, &data) } else { Ok(()) }
    }
}

fn print_result(result: &ServiceResponse, is_dry_run: bool) -> Result<(), Failure> {
    let verb = if is_dry_run { "would be " } else { "" };
    print_line(&format!("service {} {verb}{}", result.name, result.change))?;
    for difference in &result.differences {
        print_line(&format!("{DETAIL_INDENT}{difference}"))?;
    }
    if is_dry_run { print("dry run: nothing was changed\n") } else { Ok(()) }
}
