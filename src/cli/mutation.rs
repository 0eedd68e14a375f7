//! The flags shared by mutating commands (`--dry-run`, `--wait`, `--timeout`, `--key`,
//! `--if-version`), and the code that sends such a call and prints its result.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use clap::{Arg, ArgAction, Args, Command, ValueEnum};
use client::{Reply, Request, Response};
use resources::format::parse;
use schema::routes::Endpoint;
use schema::{DryRun, ResourceChange, TransactionResponse};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::client::{Client, decode, error};
use super::output::{Output, escape, human, join, print, print_data, print_line, print_result};
use super::resource;
use crate::exit::{DETAIL_INDENT, Failure};
use crate::progress::Progress;

/// The names of the subcommands that delete an object, or give it up for a new one.
const DELETING_VERBS: [&str; 6] = ["delete", "destroy", "remove", "replace", "revoke", "rotate"];

/// The state that a mutating command waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Wait {
    /// Committed by a quorum of masters and applied
    Committed,
    /// Also written to the agent's disk
    Checkpointed,
}

impl Wait {
    fn name(self) -> &'static str {
        match self {
            Self::Committed => "committed",
            Self::Checkpointed => "checkpointed",
        }
    }
}

/// Flags of every mutating command.
#[derive(Debug, Args)]
#[command(arg = key_flag())]
pub(super) struct Mutation {
    /// Show the changes or the failing checks without executing anything
    #[arg(long)]
    dry_run: bool,
    /// Wait until the masters have the change (committed), or also the agent's disk
    /// (checkpointed, or a bare --wait)
    #[arg(long, value_enum, num_args = 0..=1, require_equals = true, value_name = "STATE")]
    #[arg(default_value = "committed", default_missing_value = "checkpointed")]
    #[arg(hide_possible_values = true)]
    wait: Wait,
    /// Maximum time to wait for the agent
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    timeout: Duration,
}

/// Flag of mutating commands on one agent.
#[derive(Debug, Args)]
pub(super) struct IfVersion {
    /// Execute only if the agent's resource version equals NUMBER (see: agent list -o wide)
    #[arg(long, value_name = "NUMBER")]
    pub(super) if_version: Option<u64>,
}

/// Parses a duration of the command line.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    parse::duration(text).map_err(|error| error.to_string())
}

/// Returns `--key`. The client reads it, because all requests of a command share it.
pub(super) fn key_flag() -> Arg {
    let help = "Idempotency key: repeating the command with the same key returns the first result \
                instead of executing again [default: random]";
    Arg::new("key").long("key").value_name("TEXT").value_parser(key).help(help)
}

/// Parses an idempotency key: a valid header value within the masters' length limit.
fn key(text: &str) -> Result<String, String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
    if is_plain && text.trim() == text && (1..=128).contains(&text.len()) {
        Ok(text.to_owned())
    } else {
        Err("expected 1 to 128 printable ASCII characters, with no space at either end".to_owned())
    }
}

impl Mutation {
    /// Returns whether `--dry-run` was given.
    pub(super) fn is_dry_run(&self) -> bool {
        self.dry_run
    }

    /// Acts as if `--dry-run` was given.
    pub(super) const fn set_dry_run(&mut self) {
        self.dry_run = true;
    }

    /// Asks for confirmation, unless `--yes` or `--dry-run` was given.
    pub(super) fn confirm(&self, yes: bool, question: &str) -> Result<(), Failure> {
        if yes || self.dry_run { Ok(()) } else { confirm(question) }
    }

    /// Returns how long to wait for agents, or `None` if the command only waits for the commit.
    pub(super) fn wait_timeout(&self) -> Option<Duration> {
        (self.wait == Wait::Checkpointed).then_some(self.timeout)
    }

    /// Returns `--timeout`, whether or not `--wait` was given.
    pub(super) const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Builds a request with these flags.
    pub(super) fn request<T, P>(&self, client: &mut Client, endpoint: Endpoint<T, P>) -> Request {
        let request = Request::from(endpoint).may_take(self.wait_timeout().unwrap_or_default());
        let request = client.keyed(request, self.dry_run);
        if self.dry_run {
            return request.query([("dry_run", "true")]);
        }
        let timeout = self.wait_timeout().map(millis);
        request
            .query([("wait", self.wait.name())])
            .query(timeout.as_deref().map(|it| ("timeout", it)))
    }

    /// Sends a call that the master answers without waiting for an agent.
    pub(super) async fn submit<T, P>(
        &self,
        client: &mut Client,
        endpoint: Endpoint<T, P>,
    ) -> Result<Response, Failure> {
        let request = self.request(client, endpoint);
        client.execute(request.may_take(Duration::ZERO)).await
    }

    /// Like [`Self::submit`], and decodes the response. A dry run whose response has another type
    /// must use [`Client::preview`].
    pub(super) async fn execute<T: DeserializeOwned, P>(
        &self,
        client: &mut Client,
        endpoint: Endpoint<T, P>,
    ) -> Result<Reply<T>, Failure> {
        decode(self.submit(client, endpoint).await?)
    }

    /// Sends a call, and prints the confirmation `done` or the result of its dry run.
    pub(super) async fn send<T>(
        &self,
        client: &mut Client,
        output: Output,
        endpoint: Endpoint<T>,
        if_version: Option<u64>,
        done: &str,
    ) -> Result<(), Failure> {
        let request =
            if_version.into_iter().fold(self.request(client, endpoint), Request::if_version);
        let waits_for_agent = self.wait == Wait::Checkpointed && !self.dry_run;
        let _progress = waits_for_agent.then(|| Progress::start("waiting for the agent"));
        let response = client.execute(request).await?;
        if self.dry_run {
            return show_dry_run(&decode(response)?, output);
        }
        let (state, id) = (self.wait.name(), response.operation_id());
        let transaction = serde_json::from_slice::<TransactionResponse>(&response.body).ok();
        let line = match transaction.as_ref().map(|it| it.transaction_id.as_str()).or(id) {
            // The agent can still fail the operation.
            Some(id) if !waits_for_agent => {
                format!("{done}; to wait for the agent, run: holdfast operation wait {id}")
            }
            Some(_) | None => done.to_owned(),
        };
        let mut data = json!({"operation_id": id, "state": state});
        let extra: Map<String, Value> = serde_json::from_slice(&response.body).unwrap_or_default();
        extra.into_iter().for_each(|(key, value)| data[key] = value);
        print_result(output, &data, &line)
    }
}

/// Formats a duration for a request.
pub(super) fn millis(duration: Duration) -> String {
    format!("{}ms", duration.as_millis())
}

/// Prints a dry run's changes by agent. Fails as the real call would if any check fails.
pub(super) fn show_dry_run(response: &Reply<DryRun>, output: Output) -> Result<(), Failure> {
    if output.is_data() {
        print_data(output, &response.json())?;
        return verdict(response);
    }
    response.changes.iter().try_for_each(|change| print(&format_change(change)))?;
    for (sign, lines) in [('-', &response.before), ('+', &response.after)] {
        for line in lines.iter().flatten() {
            print_line(&format!("{sign} {}", human::translate(line)))?;
        }
    }
    verdict(response)?;
    print("dry run: the call would be accepted; nothing was changed\n")
}

/// Fails as the real call would if any check of a dry run fails.
pub(super) fn verdict(DryRun { failing, .. }: &DryRun) -> Result<(), Failure> {
    let Some(first) = failing.first() else { return Ok(()) };
    let reports = failing.iter().map(|check| error::report(check.status, &check.report));
    let reports = join(reports, &format!("\n{DETAIL_INDENT}and: "));
    let text = format!("dry run: {} of the checks would fail: {reports}", failing.len());
    Err(match first.status {
        409 | 412 | 422 => Failure::Conflict(text),
        _ => Failure::Refused(text),
    })
}

fn format_change(change: &ResourceChange) -> String {
    let agent = escape::line(&change.agent_id);
    let mut text = format!("agent {agent}, version {}\n", change.resource_version);
    for (sign, resources) in [('-', &change.removed), ('+', &change.added)] {
        for resource in resources.iter().map(resource::describe) {
            text = format!("{text}{DETAIL_INDENT}{sign} {}\n", escape::line(resource));
        }
    }
    text
}

/// Adds `--yes` to the commands that delete without a prompt, so that a script need not know which
/// ones ask.
pub(super) fn accept_yes(command: Command) -> Command {
    let has_flag = command.get_arguments().any(|flag| flag.get_id() == "yes");
    if has_flag || !DELETING_VERBS.contains(&command.get_name()) {
        return command.mut_subcommands(accept_yes);
    }
    let help = "Accepted by every command that deletes; this one has no confirmation prompt";
    command.arg(Arg::new("yes").long("yes").action(ArgAction::SetTrue).help(help))
}

/// Asks for confirmation on the terminal. Without a terminal, `--yes` is required.
pub(super) fn confirm(question: &str) -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::Usage(format!("{} Confirm with --yes", escape::line(question))));
    }
    anstream::eprint!("{} [y/N] ", escape::line(question));
    let mut response = String::new();
    let read = io::stderr().flush().and_then(|()| io::stdin().read_line(&mut response));
    match read {
        Ok(_) if matches!(response.trim(), "y" | "Y" | "yes") => Ok(()),
        Ok(_) | Err(_) => Err(Failure::Refused("cancelled; nothing was changed".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn keys() {
        assert!(key("deploy 17/b").is_ok());
        for bad in ["", " a", "a\nb", "ä", &"k".repeat(129)] {
            assert!(key(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn dry_run_fails_like_the_real_call() {
        assert_eq!(verdict(&DryRun::default()), Ok(()));
        let check = |status: u16| {
            let failing = json!([{"status": status, "code": "", "message": "m", "hint": ""}]);
            verdict(&DryRun { failing: parsed(failing), ..DryRun::default() })
        };
        assert!(matches!(check(409), Err(Failure::Conflict(_))));
        assert!(matches!(check(400), Err(Failure::Refused(_))));
    }

    #[test]
    fn changes_are_shown_with_their_reservations() {
        let change = json!({"agent_id": "c-S0", "resource_version": 7, "removed": [
            {"name": "cpus", "type": "SCALAR", "scalar": {"value": 1.0}}], "added": []});
        assert_eq!(format_change(&parsed(change)), "agent c-S0, version 7\n  - cpus 1\n");
    }
}
