//! `holdfast audit list|verify`: lists the audit log and verifies its hash chain.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use schema::mesos::Raw;
use schema::{AuditRecord, VerifiedRange, routes};
use serde_json::{Value, json};

use crate::cli::client::Client;
use crate::cli::listing::{ListFlags, Listing};
use crate::cli::output::{Output, cell, human, join, print_data, print_line, row, time};
use crate::exit::Failure;

const COLUMNS: &str = "INDEX, PRINCIPAL, SOURCE, CALL, OUTCOME, DETAIL | BEFORE, AFTER, TIME";

/// A master or a directory, with the intact ranges of its audit log.
type Verified = (String, Result<Raw<Vec<VerifiedRange>>, String>);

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
            let (limit, after) = (limit.to_string(), after.map(|index| index.to_string()));
            let list = routes::list_audit_records().query([("limit", limit.as_str())]);
            let list = list.query(after.as_deref().map(|index| ("after", index)));
            let fetch = async |client: &mut Client| {
                let records = client.get(list.clone()).await?;
                Ok(Listing::new(COLUMNS, records.iter().map(cells), records.json()))
            };
            view.show(client, output, fetch).await
        }
        Command::Verify(Verify { work_dir: Some(dir) }) => {
            let ranges = master::offline::dump::audit_log(&dir)
                .map_err(|error| Failure::Refused(format!("{}: {error}", dir.display())))?;
            let ranges = serde_json::from_value(ranges.into()).map_err(|it| it.to_string());
            report(output, &[(dir.display().to_string(), ranges)], None)
        }
        Command::Verify(Verify { work_dir: None }) => verify(client, output).await,
    }
}

fn cells(record: &AuditRecord) -> Vec<String> {
    let AuditRecord { index, principal, source, call, outcome, times, .. } = record;
    let outcome = if *times > 1 { format!("{outcome} ×{times}") } else { outcome.to_string() };
    let [before, after] = [&record.before, &record.after]
        .map(|lines| join(lines.iter().map(|line| human::translate(line)), "; "));
    let (detail, time) = (human::translate(&record.detail), time::date(record.time));
    row![index, cell(principal), source, call, outcome, detail, before, after, time]
}

/// Verifies each master's audit log, and compares digests at the last entry that all have.
async fn verify(client: &mut Client, output: Output) -> Result<(), Failure> {
    let query_all = async |upto: Option<&str>| {
        let mut responses = Vec::new();
        for master in client.masters() {
            let verify = routes::verify_audit_log().query(upto.map(|index| ("upto", index)));
            responses.push((master.clone(), client.probe(master, verify).await));
        }
        responses
    };
    let responses = query_all(None).await;
    let ends = responses.iter().filter_map(last).map(|range| range.last);
    let Some(common) = ends.min() else { return report(output, &responses, None) };
    let at_common = query_all(Some(&common.to_string())).await;
    let mut digests: Vec<_> = at_common.iter().filter_map(last).map(|end| &end.sha256).collect();
    digests.dedup();
    report(output, &responses, Some((common, digests.len() == 1)))
}

fn last((_, ranges): &Verified) -> Option<&VerifiedRange> {
    ranges.as_ref().ok()?.last()
}

fn report(
    output: Output,
    responses: &[Verified],
    common: Option<(u64, bool)>,
) -> Result<(), Failure> {
    if output.is_data() {
        let to_json = |(location, response): &Verified| match response {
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
                    for VerifiedRange { first, last, sha256: digest } in &ranges.value {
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
    match responses.iter().find(|(_, response)| !response.as_ref().is_ok_and(|it| it.len() <= 1)) {
        None => Ok(()),
        Some((location, _)) => Err(Failure::Refused(format!(
            "{location}: the audit log has gaps, was modified or could not be read"
        ))),
    }
}
