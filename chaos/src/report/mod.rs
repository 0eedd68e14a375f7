//! Drill reports. This file has the result of one drill and the layout of its text.
//!
//! - `record/`: collects responses, faults and check results during a run
//! - `html/`: renders them as an HTML report

pub mod html;
pub mod record;

use std::fmt;

use comfy_table::{CellAlignment, Table, presets};

/// The result of a drill. It displays as the report of `holdfast drill NAME`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// Number of completed rounds.
    pub rounds: usize,
    /// Number of operations whose responses were checked.
    pub operations: usize,
    /// The worst pauses of writes, if the drill measures them. The first is the most important.
    pub pauses: Vec<Pause>,
    /// Cases that did not go as expected, but are no violation.
    pub misses: Vec<String>,
    /// Descriptions of invariant violations.
    pub violations: Vec<String>,
    /// Parts that were skipped on this machine, with the reasons.
    pub skipped: Vec<String>,
    /// The text before the violations.
    pub table: String,
    /// The text after them.
    pub totals: String,
}

/// A time without an acknowledged write.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pause {
    pub(crate) millis: u128,
    /// The case that caused it, with its limit.
    pub(crate) case: String,
}

impl Summary {
    /// Returns the line that names the worst pauses, if the drill measures any.
    #[must_use]
    pub fn worst_pause(&self) -> Option<String> {
        let describe = |it: &Pause| format!("{} ms in {}", it.millis, it.case);
        let pauses: Vec<String> = self.pauses.iter().map(describe).collect();
        (!pauses.is_empty()).then(|| format!("worst pause: {}", pauses.join("; ")))
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.worst_pause().iter().try_for_each(|it| writeln!(f, "{it}"))?;
        f.write_str(&self.table)?;
        self.misses.iter().try_for_each(|it| writeln!(f, "missed: {it}"))?;
        self.violations.iter().try_for_each(|it| writeln!(f, "violation: {it}"))?;
        self.skipped.iter().try_for_each(|it| writeln!(f, "skipped: {it}"))?;
        f.write_str(&self.totals)
    }
}

/// Formats a number with a noun whose plural ends in `s`: `1 case`, `2 cases`.
#[must_use]
pub fn count(number: impl fmt::Display, noun: &str) -> String {
    match number.to_string().as_str() {
        "1" => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}

/// A column's header, and its cell for a row.
pub(crate) type Column<R> = (&'static str, fn(&R) -> String);

/// Formats a table in which numbers are aligned to the right.
pub(crate) fn table<R>(columns: &[Column<R>], rows: &[R]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(columns.iter().map(|(header, _)| header));
    table.add_rows(rows.iter().map(|row| columns.iter().map(move |(_, cell)| cell(row))));
    for (column, (_, cell)) in table.column_iter_mut().zip(columns) {
        if rows.iter().all(|row| cell(row).parse::<u128>().is_ok()) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.trim_fmt() + "\n"
}

/// Formats a line with the median and the worst of the rounds' times, if there are any.
pub(crate) fn times<R>(name: &str, rounds: &[R], millis: fn(&R) -> u128) -> String {
    let mut times: Vec<u128> = rounds.iter().map(millis).collect();
    times.sort_unstable();
    let Some(worst) = times.last() else { return String::new() };
    format!("{name}: median {} ms, worst {worst} ms\n", times[times.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_aligns_numbers_and_names_the_median() {
        let rounds = [("a", 30), ("bcd", 100), ("e", 2)];
        let summary = Summary {
            table: table::<(&str, u128)>(
                &[("ON", |it| it.0.to_owned()), ("MS", |it| it.1.to_string())],
                &rounds,
            ),
            violations: vec!["lost".to_owned()],
            totals: times("gap", &rounds, |it| it.1),
            ..Summary::default()
        };
        let expected = " ON    MS\n a     30\n bcd  100\n e      2\n\
                        violation: lost\ngap: median 30 ms, worst 100 ms\n";
        assert_eq!(summary.to_string(), expected);
    }
}
