//! Renders a run as a self-contained HTML file: the verdict, a timeline of faults and throughput,
//! the check count of each invariant, and the commands to reproduce it.
//!
//! - `timeline.rs`: the SVG timeline
//! - `tables.rs`: totals and tables
//! - `style.css`: the inlined style sheet

mod tables;
mod timeline;

use std::fmt::{self, Write as _};
use std::time::{Duration, SystemTime};

use crate::report::count;
use crate::report::record::{Recording, Span};

/// The data of a report.
#[derive(Debug, Clone)]
pub struct Run {
    /// The command line of the run.
    pub command: String,
    /// Start time.
    pub started_at: SystemTime,
    /// Total duration.
    pub duration: Duration,
    /// Names of all processes, masters first.
    pub members: Vec<String>,
    /// The drills that ran, in their order.
    pub drills: Vec<DrillRun>,
    /// The recorded responses, faults and checks.
    pub recording: Recording,
    /// Set by a drill that measures gaps itself. It replaces the totals and the outages.
    pub headline: Option<Headline>,
}

/// The beginning of a live drill's report.
#[derive(Debug, Clone)]
pub struct Headline {
    /// Lines that identify the cluster and its hosts.
    pub(crate) subject: Vec<String>,
    /// The worst gap for each kind of caller.
    pub(crate) gaps: Vec<(&'static str, String)>,
    pub(crate) warnings: Vec<String>,
    pub(crate) is_interrupted: bool,
}

/// One drill of a run.
#[derive(Debug, Clone)]
pub struct DrillRun {
    /// The drill's name.
    pub name: &'static str,
    /// Description of the injected fault.
    pub description: &'static str,
    /// Start and end within the run.
    pub span: Span,
    /// The result.
    pub summary: super::Summary,
    /// The command that repeats the drill with the same seed.
    pub rerun_command: String,
}

impl Run {
    /// Returns the drills' violations, and those that only the monitor recorded.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        let mut all: Vec<String> = Vec::new();
        for drill in &self.drills {
            all.extend(
                drill.summary.violations.iter().map(|text| format!("{}: {text}", drill.name)),
            );
        }
        let is_reported = |text: &String| all.iter().any(|known| known.contains(text.as_str()));
        let others = self.recording.checks.values().flat_map(|checks| &checks.messages);
        let others: Vec<String> = others.filter(|text| !is_reported(text)).cloned().collect();
        all.extend(others);
        all
    }

    /// Returns the number of operations whose responses were checked.
    #[must_use]
    pub fn operations(&self) -> usize {
        self.drills.iter().map(|drill| drill.summary.operations).sum()
    }

    /// Returns false if all drills measure their own pauses. The outages count any client's calls,
    /// so they would contradict those pauses.
    fn shows_outages(&self) -> bool {
        self.drills.iter().any(|it| it.summary.pauses.is_empty())
    }

    /// Renders the HTML page.
    #[must_use]
    pub fn to_html(&self) -> String {
        let mut page = String::new();
        self.write(&mut page).expect("writing to a string cannot fail");
        page
    }

    fn write(&self, page: &mut String) -> fmt::Result {
        let violations = self.violations();
        let misses: Vec<&String> = self.drills.iter().flat_map(|it| &it.summary.misses).collect();
        let (class, verdict) = match violations.len() {
            0 if self.headline.as_ref().is_some_and(|it| it.is_interrupted) => {
                ("bad", "Interrupted".to_owned())
            }
            0 if misses.is_empty() => ("good", "Nothing was lost".to_owned()),
            0 => ("bad", format!("Nothing was lost, but {} missed", count(misses.len(), "case"))),
            number => ("bad", count(number, "violation")),
        };
        write!(
            page,
            "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width\">\n\
             <title>{verdict} · Holdfast drills</title>\n<style>\n{}</style>\n\
             <header class=\"{class}\"><p class=\"kind\">Holdfast drills</p><h1>{verdict}</h1>\
             <p>{} operations were checked in {} with {}.</p>",
            include_str!("style.css"),
            format_count(self.operations()),
            format_duration(self.duration),
            count(format_count(self.recording.faults.len()), "injected fault"),
        )?;
        for line in self.headline.iter().flat_map(|it| &it.subject) {
            write!(page, "<p class=\"kind\">{}</p>", Escaped(line))?;
        }
        page.push_str("</header>\n<main>\n");
        tables::pauses(page, &self.drills)?;
        tables::problems(page, "Violations", &violations)?;
        tables::problems(page, "Missed limits", &misses)?;
        if let Some(headline) = &self.headline {
            tables::failovers(page, headline, &self.drills)?;
            timeline::draw(page, self)?;
            tables::invariants(page, self)?;
        } else {
            tables::cases(page, &self.drills)?;
            tables::totals(page, self)?;
            timeline::draw(page, self)?;
            tables::invariants(page, self)?;
            if self.shows_outages() {
                tables::faults(page, &self.recording)?;
            }
            tables::drills(page, &self.drills)?;
        }
        write!(
            page,
            "<footer><p><code>{}</code></p><p>Began {}.</p></footer>\n</main>\n</html>\n",
            Escaped(&self.command),
            httpdate::fmt_http_date(self.started_at),
        )
    }
}

/// Displays text with HTML escaping.
struct Escaped<'a>(&'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for character in self.0.chars() {
            match character {
                '&' => f.write_str("&amp;")?,
                '<' => f.write_str("&lt;")?,
                '>' => f.write_str("&gt;")?,
                '"' => f.write_str("&quot;")?,
                other => f.write_char(other)?,
            }
        }
        Ok(())
    }
}

/// Formats `1234567` as `1,234,567`.
pub(crate) fn format_count(count: usize) -> String {
    let digits = count.to_string();
    let mut text = String::new();
    for (index, digit) in digits.char_indices() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a duration as `38 ms`, `4.2 s` or `12 min 5 s`.
pub(crate) fn format_duration(time: Duration) -> String {
    match time.as_secs() {
        0 => format!("{} ms", time.as_millis()),
        1..=99 => format!("{:.1} s", time.as_secs_f64()),
        seconds => format!("{} min {} s", seconds / 60, seconds % 60),
    }
}

#[cfg(test)]
mod tests;
