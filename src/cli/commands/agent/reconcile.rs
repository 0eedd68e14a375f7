//! `holdfast agent reconcile`: shows and resolves differences between an agent's disk and the
//! masters' state.

use std::time::Duration;

use clap::Args;
use schema::{Discrepancy, ReconcileRequest, ReconcileResponse, routes};
use serde_json::{Value, json};

use crate::cli::client::{Client, decode, error};
use crate::cli::commands::restore;
use crate::cli::mutation::{Mutation, confirm};
use crate::cli::output::{Output, escape, join, print, print_data, print_line};
use crate::cli::resource;
use crate::exit::{DETAIL_INDENT, Failure};

/// Polling interval while waiting for the agent.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Resolve differences between an agent's disk and the masters' state; never deletes data
#[derive(Debug, Args)]
pub(crate) struct Reconcile {
    /// Agent (id, id suffix or hostname)
    pub(super) agent: String,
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
    /// Submits the chosen resolution, or prints the differences if none was chosen.
    pub(super) async fn run(
        &self,
        client: &mut Client,
        output: Output,
        id: &str,
    ) -> Result<(), Failure> {
        let agent = client.get(routes::get_agent(id)).await?;
        let (discrepancy, stops) = (agent.discrepancy.as_ref(), restore::stops(client, id).await);
        let names = [&self.adopt, &self.forget, &self.recreate];
        if !self.accept && !self.keep && names.iter().all(|names| names.is_empty()) {
            return match discrepancy {
                _ if output.is_data() => {
                    print_json(output, agent.json()["discrepancy"].take(), &stops)
                }
                Some(discrepancy) => print(&text(discrepancy, &stops)),
                None if agent.connected => {
                    print("nothing differs: the agent holds what the masters know\n")
                }
                None => print(
                    "the agent is not connected, so it cannot be compared; if it runs, its log \
                     says why\n",
                ),
            };
        }
        let [adopt, forget, recreate] = names.map(Vec::clone);
        let (digest, accept) = (discrepancy.and_then(|it| it.digest.clone()), self.accept);
        client.scope_key();
        let digest = client.recall("digest", Ok(digest)).await?;
        let stops = client.recall("stops", Ok(stops)).await?;
        let body = ReconcileRequest { digest, accept, keep: self.keep, adopt, forget, recreate };
        if let Some(discrepancy) = discrepancy.filter(|it| !it.missing.is_empty())
            && (self.accept || !self.forget.is_empty())
            && !(self.yes || self.mutation.is_dry_run())
        {
            print(&text(discrepancy, &stops))?;
            confirm("The masters will forget objects that the agent lacks. Continue?")?;
        }
        let request = self.mutation.request(client, routes::reconcile_agent(id, &body));
        let response = decode::<ReconcileResponse>(client.execute(request).await?)?;
        if let Some(timeout) = self.mutation.wait_timeout().filter(|_| !self.mutation.is_dry_run())
        {
            let settled = tokio::time::timeout(timeout, wait_for_orders(client, id)).await;
            let late =
                format!("accepted, but agent {id} has not applied all changes after {timeout:?}");
            settled.map_err(|_| Failure::Unknown(late))??;
        }
        let stops = if response.is_truncated { &[][..] } else { &stops };
        if output.is_data() {
            print_json(output, response.json(), stops)?;
        } else {
            print_choices(&response, stops)?;
        }
        if let Some(failing) = response.failing.first() {
            let report = error::report(409, &failing.report);
            return Err(Failure::Conflict(format!("dry run: it would be refused: {report}")));
        }
        if output.is_data() {
            return Ok(());
        }
        print(match (self.mutation.is_dry_run(), response.is_truncated) {
            (true, _) => "dry run: the call would be accepted; nothing was changed\n",
            (false, true) => {
                "done, but more differences remain: run the command again, without --key\n"
            }
            (false, false) => "done: the agent and the masters agree again\n",
        })
    }
}

/// Waits until the agent has no pending orders.
async fn wait_for_orders(client: &mut Client, id: &str) -> Result<(), Failure> {
    while client.get(routes::get_agent(id)).await?.pending > 0 {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn print_choices(done: &ReconcileResponse, stops: &[String]) -> Result<(), Failure> {
    print(&stop_lines(stops))?;
    let lists = [&done.adopted, &done.forgotten, &done.recreated];
    for (verb, list) in ["adopted", "forgotten", "recreated"].iter().zip(lists) {
        list.iter()
            .try_for_each(|it| print_line(&format!("{verb}: {}", resource::describe(it))))?;
    }
    Ok(())
}

fn print_json(output: Output, mut data: Value, stops: &[String]) -> Result<(), Failure> {
    if data.is_object() && !stops.is_empty() {
        data["stops"] = json!(stops);
    }
    print_data(output, &data)
}

/// Formats a discrepancy, with the tasks that resolving it stops.
pub(super) fn text(discrepancy: &Discrepancy, stops: &[String]) -> String {
    let mut text = format!("{}\n", escape::line(&discrepancy.sync_status));
    for (objects, description) in [
        (&discrepancy.foreign, "the agent holds it, the masters do not know it"),
        (&discrepancy.missing, "the masters know it, the agent does not hold it"),
    ] {
        for object in objects {
            let [name, resource, step] =
                [&object.name, &resource::describe(&object.resource), &object.next_step]
                    .map(escape::line);
            text.push_str(&format!("{name}: {resource}\n{DETAIL_INDENT}{description}\n"));
            text.push_str(&format!("{DETAIL_INDENT}{step}\n"));
        }
    }
    let more = if discrepancy.is_truncated { "and more\n" } else { "" };
    format!("{text}{more}{}next: {}\n", stop_lines(stops), escape::line(&discrepancy.next_step))
}

fn stop_lines(stops: &[String]) -> String {
    join(stops.iter().map(|name| format!("stops: {}\n", escape::line(name))), "")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::parsed;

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
        assert_eq!(text(&parsed(discrepancy), &[]), expected);
    }
}
