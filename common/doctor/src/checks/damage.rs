//! Reports the files in which running masters have found damage.

use schema::DamagedFile;

use super::manual;
use crate::finding::{Finding, Kind, Severity, Subject};
use crate::survey::Survey;

pub(super) fn all(survey: &Survey) -> Vec<Finding> {
    let masters = survey.fitness.iter();
    masters.flat_map(|(id, own)| own.damaged_files.iter().map(|it| finding(*id, it))).collect()
}

fn finding(id: u64, file: &DamagedFile) -> Finding {
    let DamagedFile { path, message, repaired, .. } = file;
    let (severity, message, advice) = if *repaired {
        (
            Severity::Warning,
            format!("master {id} has repaired damage in {path}: {message}"),
            "test its disk and its memory; then restart it to end this warning, or replace it",
        )
    } else {
        (
            Severity::Problem,
            format!("master {id} has not yet repaired damage in {path}: {message}"),
            "do not restart it, because it would refuse to start; if this lasts, free space on its \
             disk, or replace it",
        )
    };
    Finding::new(severity, Kind::Master, Subject::Masters, message, manual(advice))
}
