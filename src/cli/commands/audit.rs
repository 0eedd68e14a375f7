//! `holdfast audit list|verify`: lists the audit log and verifies its hash chain.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::output::{Output, human, print_data, print_line, text, time};
use crate::exit::Failure;

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List recent mutating requests, including rejected ones and dry runs
    #[command(after_help = "Example: holdfast audit list --limit 100")]
    List(List),
    /// Verify the hash chain of every master's audit log and compare the masters
    #[command(after_help = "Example: holdfast audit verify")]
    Verify(Verify),
}

/// Flags of `audit list`.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Maximum number of entries
    #[arg(long, value_name = "N", default_value_t = 50)]
    limit: u32,
    /// List the first entries after this log index instead of the latest; useful for export
    #[arg(long, value_name = "INDEX")]
    after: Option<u64>,
    #[command(flatten)]
    view: ListFlags,
}

/// Flags of `audit verify`.
#[derive(Debug, Args)]
pub(crate) struct Verify {
    /// Verify the work directory of a stopped master instead
    #[arg(long, value_name = "DIR")]
    work_dir: Option<PathBuf>,
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
) -> Result<(), Failure> {
    match command {
        Command::List(List { limit, after, view }) => {
            let after = after.map(|after| format!("&after={after}")).unwrap_or_default();
            let path = format!("/api/v1/audit?limit={limit}{after}");
            let fetch = async |client: &mut Client| {
                let response = client.get(&path).await?;
                Ok(list(response.as_array().map_or(&[], Vec::as_slice)))
            };
            view.show(client, output, fetch).await
        }
        Command::Verify(Verify { work_dir: Some(dir) }) => {
            let ranges = master::offline::dump::audit_log(&dir)
                .map_err(|error| Failure::Refused(format!("{}: {error}", dir.display())))?;
            report(output, &[(dir.display().to_string(), Ok(Value::Array(ranges)))], None)
        }
        Command::Verify(Verify { work_dir: None }) => verify(client, output).await,
    }
}

fn list(entries: &[Value]) -> Listing {
    let cells = |entry: &Value| {
        let lines = |key: &str| -> String {
            let lines = entry[key].as_array().into_iter().flatten().filter_map(Value::as_str);
            lines.map(human::translate).collect::<Vec<_>>().join("; ")
        };
        let times = entry["times"].as_u64().unwrap_or(1);
        let outcome = text(&entry["outcome"]);
        vec![
            text(&entry["index"]),
            text(&entry["principal"]),
            text(&entry["source"]),
            text(&entry["call"]),
            if times > 1 { format!("{outcome} ×{times}") } else { outcome },
            human::translate(&text(&entry["detail"])),
            lines("before"),
            lines("after"),
            time::date(&entry["time"]),
        ]
    };
    Listing {
        headers: vec![
            "INDEX",
            "PRINCIPAL",
            "SOURCE",
            "CALL",
            "OUTCOME",
            "DETAIL",
            "BEFORE",
            "AFTER",
            "TIME",
        ],
        default_columns: 6,
        rows: entries.iter().map(cells).collect(),
        json: Value::from(entries.to_vec()),
    }
}

/// Verifies each master's audit log, and compares digests at the last entry that all have.
async fn verify(client: &mut Client, output: Output) -> Result<(), Failure> {
    let masters = client.masters().to_vec();
    let query_all = async |query: &str| {
        let mut responses = Vec::new();
        for master in &masters {
            let response = client.get_at(master, &format!("/api/v1/audit/verify{query}")).await;
            responses.push((master.clone(), response));
        }
        responses
    };
    let responses = query_all("").await;
    let ends = responses
        .iter()
        .filter_map(|(_, response)| last(response.as_ref().ok()?)?["last"].as_u64());
    let Some(common) = ends.min() else { return report(output, &responses, None) };
    let at_common = query_all(&format!("?upto={common}")).await;
    let digests = at_common.iter().filter_map(|(_, response)| last(response.as_ref().ok()?));
    let mut digests: Vec<String> = digests.map(|end| text(&end["sha256"])).collect();
    digests.dedup();
    report(output, &responses, Some((common, digests.len() == 1)))
}

fn last(response: &Value) -> Option<&Value> {
    response.as_array()?.last()
}

fn report(
    output: Output,
    responses: &[(String, Result<Value, String>)],
    common: Option<(u64, bool)>,
) -> Result<(), Failure> {
    let is_intact = |response: &Result<Value, String>| {
        response.as_ref().is_ok_and(|ranges| ranges.as_array().is_some_and(|all| all.len() <= 1))
    };
    if output.is_data() {
        let to_json = |(location, response): &(String, Result<Value, String>)| match response {
            Ok(ranges) => json!({"at": location, "unbroken": ranges}),
            Err(error) => json!({"at": location, "error": error}),
        };
        let records: Vec<Value> = responses.iter().map(to_json).collect();
        let equal = common.map(|(_, is_equal)| is_equal);
        print_data(output, &json!({"records": records, "equal": equal}))?;
    } else {
        for (location, response) in responses {
            match response {
                Err(error) => print_line(&format!("{location}: {error}"))?,
                Ok(ranges) => {
                    for range in ranges.as_array().into_iter().flatten() {
                        let (first, last) = (&range["first"], &range["last"]);
                        let digest = text(&range["sha256"]);
                        print_line(&format!(
                            "{location}: unbroken from {first} to {last}, {digest}"
                        ))?;
                    }
                }
            }
        }
        if let Some((index, true)) = common {
            print_line(&format!("all that answered agree at entry {index}"))?;
        }
    }
    if let Some((index, false)) = common {
        return Err(Failure::Refused(format!("the masters disagree at entry {index}")));
    }
    match responses.iter().find(|(_, response)| !is_intact(response)) {
        None => Ok(()),
        Some((location, _)) => Err(Failure::Refused(format!(
            "{location}: the audit log has gaps, was modified or could not be read"
        ))),
    }
}
