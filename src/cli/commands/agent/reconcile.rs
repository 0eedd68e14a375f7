//! `holdfast agent reconcile`: shows and resolves differences between an agent's disk and the
//! masters' state.

use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use crate::cli::client::call::{Key, MutatingCall};
use crate::cli::client::{Client, error};
use crate::cli::commands::restore;
use crate::cli::mutation::{Mutation, confirm};
use crate::cli::output::{Output, escape, print, print_data, print_line};
use crate::cli::resource;
use crate::exit::{DETAIL_INDENT, Failure};

/// Polling interval while waiting for the agent.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Resolve differences between an agent's disk and the masters' state; never deletes data
#[derive(Debug, Args)]
pub(crate) struct Reconcile {
    /// Agent id, id suffix (such as S0) or hostname
    agent: String,
    /// Keep the volumes of both sides: adopt what only the agent has, recreate what it is missing
    #[arg(long, conflicts_with = "accept")]
    keep: bool,
    /// Follow the agent: adopt what only it has, and forget the volumes and reservations it lacks
    #[arg(long)]
    accept: bool,
    /// Record an object that only the agent has
    #[arg(long, value_name = "OBJECT")]
    adopt: Vec<String>,
    /// Drop an object that the agent lacks; a volume's files stay on the disk, unused
    #[arg(long, value_name = "OBJECT")]
    forget: Vec<String>,
    /// Create an object again that the agent lacks; a volume keeps the files in its directory
    #[arg(long, value_name = "OBJECT")]
    recreate: Vec<String>,
    #[command(flatten)]
    mutation: Mutation,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl Reconcile {
    /// Returns the agent's name as given.
    pub(super) fn agent(&self) -> &str {
        &self.agent
    }

    /// Submits the chosen resolution, or prints the differences if none was chosen.
    pub(super) async fn run(
        &self,
        client: &mut Client,
        output: Output,
        id: &str,
    ) -> Result<(), Failure> {
        let path = format!("/api/v1/agents/{id}");
        let mut agent = client.get(&path).await?;
        let stops = restore::stops(client, id).await;
        if !stops.is_empty() && agent["discrepancy"].is_object() {
            agent["discrepancy"]["stops"] = json!(stops);
        }
        let discrepancy = &agent["discrepancy"];
        let names = [&self.adopt, &self.forget, &self.recreate];
        if !self.accept && !self.keep && names.iter().all(|names| names.is_empty()) {
            return show(&agent, output);
        }
        let mut body = json!({
            "digest": discrepancy["digest"],
            "accept": self.accept,
            "adopt": self.adopt,
            "forget": self.forget,
            "recreate": self.recreate,
        });
        // Older masters refuse the key.
        if self.keep {
            body["keep"] = json!(true);
        }
        let is_missing = discrepancy["missing"].as_array().is_some_and(|list| !list.is_empty());
        let forgets = is_missing && (self.accept || !self.forget.is_empty());
        if forgets && !(self.yes || self.mutation.is_dry_run()) {
            print(&text(discrepancy)?)?;
            confirm("The masters will forget objects that the agent lacks. Continue?")?;
        }
        // The digest identifies the discrepancy, so a repeated call is rejected even without a key.
        let call = MutatingCall {
            key: Key::None,
            ..self.mutation.call(&format!("{path}/reconcile"), &body)
        };
        let mut response = client.execute(&call).await?.body.unwrap_or_default();
        if !stops.is_empty() && response["is_cut"] == false {
            response["stops"] = json!(stops);
        }
        if let Some(timeout) = self.mutation.wait_timeout().filter(|_| !self.mutation.is_dry_run())
        {
            let settled = tokio::time::timeout(timeout, wait_for_orders(client, &path)).await;
            let late =
                format!("committed, but agent {id} has not applied all changes after {timeout:?}");
            settled.map_err(|_| Failure::Unknown(late))??;
        }
        self.print_result(&response, output)
    }

    fn print_result(&self, response: &Value, output: Output) -> Result<(), Failure> {
        if output.is_data() {
            print_data(output, response)?;
        } else {
            print(&stop_lines(response))?;
            for key in ["adopted", "forgotten", "recreated"] {
                for json in response[key].as_array().into_iter().flatten() {
                    print_line(&format!("{key}: {}", resource::read(json)?.human()))?;
                }
            }
        }
        let failing = response["failing"].as_array().and_then(|failing| failing.first());
        if let Some(failing) = failing.and_then(Value::as_object) {
            let report = error::report(409, failing);
            return Err(Failure::Conflict(format!("dry run: it would be refused: {report}")));
        }
        if output.is_data() {
            return Ok(());
        }
        print(match (self.mutation.is_dry_run(), response["is_cut"] == true) {
            (true, _) => "dry run: the call would be accepted; nothing was changed\n",
            (false, true) => "done, but more differences remain: run the command again\n",
            (false, false) => "done: the agent and the masters agree again\n",
        })
    }
}

/// Waits until the agent at `path` has no pending orders.
async fn wait_for_orders(client: &mut Client, path: &str) -> Result<(), Failure> {
    while client.get(path).await?["pending"].as_u64().is_some_and(|orders| orders > 0) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Formats a discrepancy as text.
pub(super) fn text(discrepancy: &Value) -> Result<String, Failure> {
    let field = |key: &str| escape::line(discrepancy[key].as_str().unwrap_or_default());
    let mut text = format!("{}\n", field("standing"));
    for (key, description) in [
        ("foreign", "the agent holds it, the masters do not know it"),
        ("missing", "the masters know it, the agent does not hold it"),
    ] {
        for object in discrepancy[key].as_array().into_iter().flatten() {
            let (name, json) = (&object["name"], &object["resource"]);
            let name = escape::line(name.as_str().unwrap_or_default());
            let resource = escape::line(resource::read(json)?.human());
            text.push_str(&format!("{name}: {resource}\n{DETAIL_INDENT}{description}\n"));
            let step = escape::line(object["next_step"].as_str().unwrap_or_default());
            text.push_str(&format!("{DETAIL_INDENT}{step}\n"));
        }
    }
    if discrepancy["is_cut"] == true {
        text.push_str("and more\n");
    }
    text.push_str(&stop_lines(discrepancy));
    text.push_str(&format!("next: {}\n", field("next_step")));
    Ok(text)
}

fn stop_lines(object: &Value) -> String {
    let names = object["stops"].as_array().into_iter().flatten().filter_map(Value::as_str);
    names.map(|name| format!("stops: {}\n", escape::line(name))).collect::<Vec<_>>().concat()
}

fn show(agent: &Value, output: Output) -> Result<(), Failure> {
    match (output.is_data(), &agent["discrepancy"]) {
        (true, discrepancy) => print_data(output, discrepancy),
        (false, Value::Null) if agent["connected"] == false => print(
            "the agent is not connected, so it cannot be compared; if it runs, its log says why\n",
        ),
        (false, Value::Null) => print("nothing differs: the agent holds what the masters know\n"),
        (false, discrepancy) => print(&text(discrepancy)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_object_is_shown_with_its_name_and_the_next_step() {
        let discrepancy = json!({
            "standing": "REGRESSED", "foreign": [], "is_cut": false, "next_step": "choose",
            "missing": [{"name": "missing-1", "next_step": "--forget", "resource":
                {"name": "cpus", "type": "SCALAR", "scalar": {"value": 1.0}}}],
        });
        let expected = format!(
            "REGRESSED\nmissing-1: cpus 1\n{DETAIL_INDENT}the masters know it, the agent does not \
             hold it\n{DETAIL_INDENT}--forget\nnext: choose\n"
        );
        assert_eq!(text(&discrepancy).unwrap(), expected);
    }
}
