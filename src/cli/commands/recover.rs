//! `holdfast recover`: turns one surviving master's work directory into a single-member cluster. It
//! works offline.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use master::offline::guards::is_listening;
use master::offline::recovery::{Report, Survivor};
use resources::types::id::LogIndex;
use serde_json::json;

use super::snapshot::restore::{NEXT, fix_owner, read_config};
use crate::cli::mutation::confirm;
use crate::cli::output::human::count;
use crate::cli::output::{Output, escape, print, print_data};
use crate::exit::{self, Failure};

/// Flags of `recover`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("unprompted").args(["yes", "dry_run"]).multiple(true)))]
pub(crate) struct Recover {
    /// Config file of the surviving master; if several survive, the one whose last log entry has
    /// the highest term, then the highest index (see --dry-run)
    #[arg(long, value_name = "FILE", conflicts_with = "work_dir")]
    config: Option<PathBuf>,
    /// Its work directory, instead of --config
    #[arg(long, value_name = "DIR", required_unless_present = "config")]
    work_dir: Option<PathBuf>,
    /// Skip the commands of this log entry because they cannot be applied; a last resort
    #[arg(long, value_name = "INDEX")]
    skip_entry: Vec<u64>,
    /// Truncate the journal at the first damaged record; --dry-run shows what is kept
    #[arg(long, requires = "unprompted")]
    cut_journal: bool,
    /// Continue even if something is listening at another member's address
    #[arg(long)]
    ignore_members: bool,
    /// Show what would be kept and lost without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

/// Runs the command.
pub(crate) async fn run(output: Output, recover: Recover) -> Result<(), Failure> {
    let configured = recover.config.as_deref().map(read_config).transpose()?.map(|it| it.work_dir);
    let work_dir = configured.or_else(|| recover.work_dir.clone()).expect("clap requires one");
    let skip: BTreeSet<LogIndex> = recover.skip_entry.iter().copied().map(LogIndex).collect();
    let show = |report: &Report| if output.is_data() { Ok(()) } else { print(&text(report)) };
    let report = if recover.dry_run {
        let report = Survivor::preview(&work_dir, &skip).await.map_err(refused)?;
        show(&report)?;
        report
    } else {
        let survivor = if recover.cut_journal {
            // The cut cannot be undone, so everything that may refuse comes first.
            let report = Survivor::preview(&work_dir, &skip).await.map_err(refused)?;
            check_preconditions(&recover, &report)?;
            Survivor::open_truncated(&work_dir, &skip).await
        } else {
            Survivor::open(&work_dir, &skip).await
        };
        let survivor = survivor.map_err(refused)?;
        show(survivor.report())?;
        if let Err(failure) = check_preconditions(&recover, survivor.report()) {
            survivor.close().await.map_err(refused)?;
            return Err(failure);
        }
        let report = survivor.recover(&work_dir).await.map_err(refused)?;
        fix_owner(&work_dir, recover.config.as_deref())?;
        report
    };
    match (output.is_data(), recover.dry_run) {
        (true, is_dry) => print_data(output, &json!({"recovered": !is_dry, "report": report})),
        (false, true) if report.journal_damage.is_some() => print(
            "nothing was changed; the journal is damaged, so this recovery needs --cut-journal \
             --yes\n",
        ),
        (false, true) => print("nothing was changed\n"),
        (false, false) => print(&format!(
            "recovered; the report is in {}/recovery.json\n{NEXT}",
            work_dir.display()
        )),
    }
}

fn refused(error: impl std::error::Error) -> Failure {
    Failure::Refused(exit::error_chain(error))
}

fn check_preconditions(recover: &Recover, report: &Report) -> Result<(), Failure> {
    if !recover.ignore_members
        && let Some(removed) = report.left_behind.iter().find(|removed| is_listening(&removed.peer))
    {
        return Err(Failure::Refused(format!(
            "master {} answers at {}: stop it, or wipe it and let it join, before recovering \
             without it (use --ignore-members if that is another process)",
            removed.id, removed.peer
        )));
    }
    if recover.yes {
        return Ok(());
    }
    confirm(&format!("Make master {} the only member of its cluster?", report.id))
}

fn text(report: &Report) -> String {
    let cluster = report.cluster_id.as_ref().map(ToString::to_string).unwrap_or_default();
    let mut text = format!(
        "master {} of cluster {cluster}: log to entry {} of term {}, known to be committed to {}\n\
         {}\n",
        report.id,
        report.last,
        report.term,
        report.committed,
        count(report.agents.len(), "agent"),
    );
    for removed in &report.left_behind {
        text = format!(
            "{text}left behind: master {} at {}\n",
            removed.id,
            escape::line(&removed.peer)
        );
    }
    for skipped in &report.skipped {
        text = format!(
            "{text}left out: entry {}: {}\n",
            skipped.index,
            escape::line(&skipped.commands)
        );
    }
    for lost in &report.may_be_lost {
        text = format!("{text}may be lost: {}\n", escape::line(lost));
    }
    text
}
