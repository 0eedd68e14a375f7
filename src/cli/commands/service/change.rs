//! The flags of the subcommands that change a service, and the code that sends the change and
//! prints its result.

use std::time::{Duration, Instant};

use clap::Args;
use client::Request;
use schema::routes::Endpoint;
use schema::{ServiceResponse, ServiceResponses};

use super::{show, wait};
use crate::cli::client::{Client, decode};
use crate::cli::commands::backup;
use crate::cli::mutation;
use crate::cli::output::{Output, print, print_data, print_line};
use crate::exit::{DETAIL_INDENT, Failure};

/// Flags of every subcommand that changes a service.
#[derive(Debug, Args)]
#[command(arg = mutation::key_flag())]
pub(crate) struct Change {
    /// Show the changes without executing anything
    #[arg(long)]
    dry_run: bool,
    /// Wait until all instances are up to date and healthy, stopped or deleted; fails if the
    /// rollout halts or an instance keeps crashing
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait; the change itself continues
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = mutation::duration)]
    timeout: Duration,
    #[arg(skip)]
    goal: wait::Goal,
}

impl Change {
    /// Sets the condition that `--wait` waits for.
    pub(super) fn until(self, goal: wait::Goal) -> Self {
        Self { goal, ..self }
    }

    /// Sends the request, prints what it changed, and waits if `--wait` was given.
    pub(super) async fn send(
        self,
        client: &mut Client,
        output: Output,
        endpoint: Endpoint<ServiceResponse, ServiceResponse>,
    ) -> Result<(), Failure> {
        let request = Request::from(endpoint.flag("dry_run", self.dry_run));
        let request = client.keyed(request, self.dry_run);
        let reply =
            decode::<ServiceResponses>(client.execute(request.may_take(Duration::ZERO)).await?)?;
        let (mut data, results, begin) = (reply.json(), reply.all(), Instant::now());
        if !output.is_data() {
            print_results(results, self.dry_run)?;
        }
        for (index, result) in results.iter().enumerate().filter(|_| self.wait && !self.dry_run) {
            let own = if results.len() == 1 { &mut data } else { &mut data["services"][index] };
            let left = self.timeout.saturating_sub(Duration::from_secs(begin.elapsed().as_secs()));
            let service = wait::until_done(client, result, &self.goal, left).await?;
            if service.as_ref().is_some_and(|it| it.definition.backup.is_some()) {
                backup::warn_of_target(client, &result.name).await?;
            }
            match service {
                Some(service) if output.is_data() => own["service"] = service.json(),
                Some(service) => print(&show::instances(&service, output)?)?,
                None => {}
            }
        }
        if output.is_data() { print_data(output, &data) } else { Ok(()) }
    }
}

fn print_results(results: &[ServiceResponse], is_dry_run: bool) -> Result<(), Failure> {
    let verb = if is_dry_run { "would be " } else { "" };
    for result in results {
        print_line(&format!("service {} {verb}{}", result.name, result.change))?;
        for difference in &result.differences {
            print_line(&format!("{DETAIL_INDENT}{difference}"))?;
        }
    }
    if is_dry_run { print("dry run: nothing was changed\n") } else { Ok(()) }
}
