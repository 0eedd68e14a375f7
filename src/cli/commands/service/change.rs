//! The flags of the subcommands that change a service, and the code that sends the change and
//! prints its result.

use std::time::Duration;

use clap::Args;
use reqwest::Method;
use serde_json::Value;

use super::{entries, show, wait};
use crate::cli::client::Client;
use crate::cli::client::call::{self, Key, MutatingCall};
use crate::cli::mutation;
use crate::cli::output::{Output, print, print_data, print_line, text};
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

/// A call that changes a service.
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) body: Value,
}

impl Request {
    pub(super) fn post(path: String, body: Value) -> Self {
        Self { method: Method::POST, path, body }
    }

    /// Adds `name=true` to the query if the flag is set.
    pub(super) fn flag(self, name: &str, is_set: bool) -> Self {
        Self { path: call::query(&self.path, is_set.then_some((name, "true"))), ..self }
    }
}

impl Change {
    /// Sends the request, prints what it changed, and waits if `--wait` was given.
    pub(super) async fn send(
        self,
        client: &mut Client,
        output: Output,
        request: Request,
    ) -> Result<(), Failure> {
        let Request { method, path, body } = request.flag("dry_run", self.dry_run);
        let key = match self.key {
            Some(key) => Key::Given(key),
            None if self.dry_run => Key::None,
            None => Key::Generated(format!("cli-{:032x}", rand::random::<u128>())),
        };
        let call = MutatingCall { path, body: &body, wait: Duration::ZERO, key, if_version: None };
        let mut result = client.execute_as(method, &call).await?.body.ok_or_else(|| {
            let text = "the call was accepted, but its result was lost; see: holdfast service list";
            Failure::Unknown(text.to_owned())
        })?;
        if !output.is_data() {
            print_result(&result, self.dry_run)?;
        }
        if self.wait && !self.dry_run {
            let service = wait::until_done(client, &result, self.timeout).await?;
            match service {
                Some(service) if output.is_data() => result["service"] = service,
                Some(service) => print(&show::instances(&service, output)?)?,
                None => {}
            }
        }
        if output.is_data() { print_data(output, &result) } else { Ok(()) }
    }
}

fn print_result(result: &Value, is_dry_run: bool) -> Result<(), Failure> {
    let (name, change) = (text(&result["name"]), text(&result["change"]));
    let verb = if is_dry_run { "would be " } else { "" };
    print_line(&format!("service {name} {verb}{change}"))?;
    for difference in entries(&result["differences"]) {
        print_line(&format!("{DETAIL_INDENT}{}", text(difference)))?;
    }
    if is_dry_run { print("dry run: nothing was changed\n") } else { Ok(()) }
}
