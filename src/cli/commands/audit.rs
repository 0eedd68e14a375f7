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
                let answer = client.get(&path).await?;
                Ok(list(answer.as_array().map_or(&[], Vec::as_slice)))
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
        narrow: 6,
        rows: entries.iter().map(cells).collect(),
        json: Value::from(entries.to_vec()),
    }
}

/// Verifies each master's audit log, and compares digests at the last entry that all have.
async fn verify(client: &mut Client, output: Output) -> Result<(), Failure> {
    let masters = client.masters().to_vec();
    let ask = async |query: &str| {
        let mut answers = Vec::new();
        for master in &masters {
            let answer = client.get_at(master, &format!("/api/v1/audit/verify{query}")).await;
            answers.push((master.clone(), answer));
        }
        answers
    };
    let answers = ask("").await;
    let ends =
        answers.iter().filter_map(|(_, answer)| last(answer.as_ref().ok()?)?["last"].as_u64());
    let Some(common) = ends.min() else { return report(output, &answers, None) };
    let at_common = ask(&format!("?upto={common}")).await;
    let digests = at_common.iter().filter_map(|(_, answer)| last(answer.as_ref().ok()?));
    let mut digests: Vec<String> = digests.map(|end| text(&end["sha256"])).collect();
    digests.dedup();
    report(output, &answers, Some((common, digests.len() == 1)))
}

fn last(answer: &Value) -> Option<&Value> {
    answer.as_array()?.last()
}

fn report(
    output: Output,
    answers: &[(String, Result<Value, String>)],
    common: Option<(u64, bool)>,
) -> Result<(), Failure> {
    let is_intact = |answer: &Result<Value, String>| {
        answer.as_ref().is_ok_and(|found| found.as_array().is_some_and(|all| all.len() <= 1))
    };
    if output.is_data() {
        let of = |(location, answer): &(String, Result<Value, String>)| match answer {
            Ok(found) => json!({"at": location, "unbroken": found}),
            Err(error) => json!({"at": location, "error": error}),
        };
        let each: Vec<Value> = answers.iter().map(of).collect();
        let equal = common.map(|(_, is_equal)| is_equal);
        print_data(output, &json!({"records": each, "equal": equal}))?;
    } else {
        for (location, answer) in answers {
            match answer {
                Err(error) => print_line(&format!("{location}: {error}"))?,
                Ok(found) => {
                    for part in found.as_array().into_iter().flatten() {
                        let (first, last) = (&part["first"], &part["last"]);
                        let digest = text(&part["sha256"]);
                        print_line(&format!(
                            "{location}: unbroken from {first} to {last}, {digest}"
                        ))?;
                    }
                }
            }
        }
        if let Some((at, true)) = common {
            print_line(&format!("all that answered agree at entry {at}"))?;
        }
    }
    if let Some((at, false)) = common {
        return Err(Failure::Refused(format!("the masters disagree at entry {at}")));
    }
    match answers.iter().find(|(_, answer)| !is_intact(answer)) {
        None => Ok(()),
        Some((location, _)) => Err(Failure::Refused(format!(
            "{location}: the audit log has gaps, was modified or could not be read"
        ))),
    }
}
