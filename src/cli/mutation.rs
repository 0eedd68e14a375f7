//! The flags shared by mutating commands (`--dry-run`, `--wait`, `--timeout`, `--key`,
//! `--if-version`), and the code that sends such a call and prints its result.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use clap::{Args, ValueEnum};
use resources::format::parse;
use serde_json::{Value, json};

use super::client::call::{Key, MutatingCall};
use super::client::{Client, error};
use super::output::{Output, escape, human, print, print_data, print_line};
use super::resource;
use crate::exit::{DETAIL_INDENT, Failure};
use crate::progress::Progress;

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
pub(super) struct Mutation {
    /// Show the changes or the failing checks without executing anything
    #[arg(long)]
    dry_run: bool,
    /// Wait for this state; a bare --wait means checkpointed on the agent's disk
    #[arg(long, value_enum, num_args = 0..=1, require_equals = true, value_name = "STATE")]
    #[arg(default_value = "committed", default_missing_value = "checkpointed")]
    wait: Wait,
    /// Maximum time to wait for the agent
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    timeout: Duration,
    /// Idempotency key: repeating the command with the same key returns the first result instead of
    /// executing again [default: random]
    #[arg(long, value_name = "TEXT", value_parser = key)]
    key: Option<String>,
    /// Whether to send `force=true`, which overrides safety checks.
    #[arg(skip)]
    is_forced: bool,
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

/// Parses an idempotency key: a valid header value within the masters' length limit.
pub(super) fn key(text: &str) -> Result<String, String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
    if is_plain && text.trim() == text && (1..=128).contains(&text.len()) {
        Ok(text.to_owned())
    } else {
        Err("expected 1 to 128 printable ASCII characters".to_owned())
    }
}

impl Mutation {
    /// Sets whether the call overrides safety checks.
    pub(super) fn forced(self, is_forced: bool) -> Self {
        Self { is_forced, ..self }
    }

    /// Returns whether `--dry-run` was given.
    pub(super) fn is_dry_run(&self) -> bool {
        self.dry_run
    }

    /// Sends an operator call of type `kind` for one agent and prints its operation id.
    pub(super) async fn execute(
        &self,
        client: &mut Client,
        output: Output,
        version: &IfVersion,
        kind: &str,
        body: Value,
    ) -> Result<(), Failure> {
        let call = json!({"type": kind, kind.to_lowercase(): body});
        self.send(client, output, "/api/v1", &call, version.if_version).await
    }

    /// Returns how long to wait for agents, or `None` if the command only waits for the commit.
    pub(super) fn wait_timeout(&self) -> Option<Duration> {
        (self.wait == Wait::Checkpointed).then_some(self.timeout)
    }

    /// Returns `--timeout`, whether or not `--wait` was given.
    pub(super) const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Builds the call that POSTs `body` to `path` with these flags.
    pub(super) fn call<'a>(&self, path: &str, body: &'a Value) -> MutatingCall<'a> {
        MutatingCall {
            path: format!("{path}{}", self.query()),
            body,
            wait: self.wait_timeout().unwrap_or_default(),
            key: match &self.key {
                Some(key) => Key::Given(key.clone()),
                None if self.dry_run => Key::None,
                None => Key::Generated(format!("cli-{:032x}", rand::random::<u128>())),
            },
            if_version: None,
        }
    }

    /// POSTs `body` to `path` and prints the result.
    pub(super) async fn send(
        &self,
        client: &mut Client,
        output: Output,
        path: &str,
        body: &Value,
        if_version: Option<u64>,
    ) -> Result<(), Failure> {
        let call = MutatingCall { if_version, ..self.call(path, body) };
        let waits_for_agent = self.wait == Wait::Checkpointed && !self.dry_run;
        let _progress = waits_for_agent.then(|| Progress::start("waiting for the agent"));
        let accepted = client.execute(&call).await?;
        if self.dry_run {
            return show_dry_run(&accepted.body.unwrap_or_default(), output);
        }
        let state = self.wait.name();
        if output.is_data() {
            let mut shown = json!({"operation_id": accepted.operation_id, "state": state});
            let extra = accepted.body.as_ref().and_then(Value::as_object);
            for (key, value) in extra.into_iter().flatten() {
                shown[key] = value.clone();
            }
            return print_data(output, &shown);
        }
        let members = accepted.body.as_ref().and_then(|body| body["operation_ids"].as_array());
        let noun = if members.is_some() { "transaction" } else { "operation" };
        let id = accepted.operation_id.map(|id| format!(": {noun} {id}")).unwrap_or_default();
        let members = members.map(|ids| format!(" of {} operations", ids.len()));
        print(&format!("{state}{id}{}\n", members.unwrap_or_default()))
    }

    fn query(&self) -> String {
        let force = if self.is_forced { "&force=true" } else { "" };
        if self.dry_run {
            return format!("?dry_run=true{force}");
        }
        match self.wait {
            Wait::Committed => format!("?wait=committed{force}"),
            Wait::Checkpointed => {
                format!("?wait=checkpointed&timeout={}ms{force}", self.timeout.as_millis())
            }
        }
    }
}

/// Builds a dry run of a call, regardless of the flags.
pub(super) fn dry_run_call<'a>(path: &str, body: &'a Value) -> MutatingCall<'a> {
    let path = format!("{path}?dry_run=true");
    MutatingCall { path, body, wait: Duration::ZERO, key: Key::None, if_version: None }
}

/// Prints a dry run's changes by agent. Fails as the real call would if any check fails.
pub(super) fn show_dry_run(response: &Value, output: Output) -> Result<(), Failure> {
    if output.is_data() {
        print_data(output, response)?;
    } else {
        for change in response["changes"].as_array().into_iter().flatten() {
            print(&format_change(change)?)?;
        }
        for (sign, lines) in [('-', &response["before"]), ('+', &response["after"])] {
            for line in lines.as_array().into_iter().flatten().filter_map(Value::as_str) {
                print_line(&format!("{sign} {}", human::translate(line)))?;
            }
        }
    }
    let failing = response["failing"].as_array().map_or(&[][..], Vec::as_slice);
    let Some(first) = failing.first() else {
        let text = "dry run: the call would be accepted; nothing was changed\n";
        return if output.is_data() { Ok(()) } else { print(text) };
    };
    let reports: Vec<String> = failing
        .iter()
        .filter_map(|check| Some(error::report(status(check), check.as_object()?)))
        .collect();
    let text = format!(
        "dry run: {} of the checks would fail: {}",
        failing.len(),
        reports.join(&format!("\n{DETAIL_INDENT}and: "))
    );
    Err(match status(first) {
        409 | 412 | 422 => Failure::Conflict(text),
        _ => Failure::Refused(text),
    })
}

fn status(check: &Value) -> u16 {
    check["status"].as_u64().and_then(|status| status.try_into().ok()).unwrap_or(400)
}

fn format_change(change: &Value) -> Result<String, Failure> {
    let agent = escape::line(change["agent_id"].as_str().unwrap_or_default());
    let mut text = format!("agent {agent}, version {}\n", change["resource_version"]);
    for (key, sign) in [("removed", '-'), ("added", '+')] {
        for json in change[key].as_array().into_iter().flatten() {
            text = format!(
                "{text}{DETAIL_INDENT}{sign} {}\n",
                escape::line(resource::read(json)?.human())
            );
        }
    }
    Ok(text)
}

/// Asks for confirmation on the terminal. Without a terminal, `--yes` is required.
pub(super) fn confirm(question: &str) -> Result<(), Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::Usage("this cannot be undone: add --yes".to_owned()));
    }
    eprint!("{} [y/N] ", escape::line(question));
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

    #[test]
    fn keys() {
        assert!(key("deploy 17/b").is_ok());
        for bad in ["", " a", "a\nb", "ä", &"k".repeat(129)] {
            assert!(key(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn dry_run_fails_like_the_real_call() {
        let passing = json!({"changes": [], "failing": []});
        assert_eq!(show_dry_run(&passing, Output::Table), Ok(()));
        let check = |status: u16| json!({"failing": [{"status": status, "message": "m"}]});
        let conflict = show_dry_run(&check(409), Output::Table);
        assert!(matches!(conflict, Err(Failure::Conflict(_))));
        assert!(matches!(show_dry_run(&check(400), Output::Table), Err(Failure::Refused(_))));
    }

    #[test]
    fn changes_are_shown_with_their_reservations() {
        let change = json!({"agent_id": "c-S0", "resource_version": 7, "removed": [
            {"name": "cpus", "type": "SCALAR", "scalar": {"value": 1.0}}], "added": []});
        assert_eq!(format_change(&change).unwrap(), "agent c-S0, version 7\n  - cpus 1\n");
    }
}
