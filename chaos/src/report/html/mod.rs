//! The report of a run as one HTML file that needs no other: the verdict, a picture of what broke
//! and how the cluster served meanwhile, how often each invariant was checked, and how to run it
//! again. Next: `page/timeline.rs` (the picture), `page/tables.rs`, `style.css`.

mod tables;
mod timeline;

use std::fmt::{self, Write as _};
use std::time::{Duration, SystemTime};

use crate::report::record::{Notes, Span};

/// Everything that a report tells.
#[derive(Debug, Clone)]
pub struct Run {
    /// The command that was given.
    pub command: String,
    /// When it began.
    pub begun: SystemTime,
    /// How long it was.
    pub took: Duration,
    /// Names of all processes, masters first.
    pub members: Vec<String>,
    /// The drills that ran, in their order.
    pub parts: Vec<Part>,
    /// What was noted meanwhile.
    pub notes: Notes,
}

/// One drill of a run.
#[derive(Debug, Clone)]
pub struct Part {
    /// Its name.
    pub name: &'static str,
    /// What it breaks.
    pub breaks: &'static str,
    /// When it was.
    pub span: Span,
    /// How many rounds it came to.
    pub rounds: usize,
    /// Operations whose answers were checked.
    pub operations: usize,
    /// What did not hold.
    pub violations: Vec<String>,
    /// What could not be tried, and why.
    pub skipped: Vec<String>,
    /// The command that runs it again with the same choices.
    pub again: String,
}

impl Run {
    /// Everything that did not hold: what the drills found, and what was seen beside them.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        let mut all: Vec<String> = Vec::new();
        for part in &self.parts {
            all.extend(part.violations.iter().map(|text| format!("{}: {text}", part.name)));
        }
        let told = |text: &String| all.iter().any(|known| known.contains(text.as_str()));
        let beside = self.notes.checks.values().flat_map(|checks| &checks.texts);
        let beside: Vec<String> = beside.filter(|text| !told(text)).cloned().collect();
        all.extend(beside);
        all
    }

    /// Operations whose answers were checked.
    #[must_use]
    pub fn operations(&self) -> usize {
        self.parts.iter().map(|part| part.operations).sum()
    }

    /// The report.
    #[must_use]
    pub fn page(&self) -> String {
        let mut page = String::new();
        self.write(&mut page).expect("writing to a string cannot fail");
        page
    }

    fn write(&self, page: &mut String) -> fmt::Result {
        let violations = self.violations();
        let (class, verdict) = match violations.len() {
            0 => ("good", "Nothing was lost".to_owned()),
            1 => ("bad", "1 violation".to_owned()),
            count => ("bad", format!("{count} violations")),
        };
        write!(
            page,
            "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width\">\n\
             <title>{verdict} · Holdfast drills</title>\n<style>\n{}</style>\n\
             <header class=\"{class}\"><p class=\"kind\">Holdfast drills</p><h1>{verdict}</h1>\
             <p>{} operations were checked in {} while {} things broke.</p></header>\n<main>\n",
            include_str!("style.css"),
            grouped(self.operations()),
            spoken(self.took),
            grouped(self.notes.faults.len()),
        )?;
        if !violations.is_empty() {
            page.push_str("<section class=\"wrong\"><h2>What did not hold</h2><ol>\n");
            for violation in &violations {
                writeln!(page, "<li>{}</li>", Text(violation))?;
            }
            page.push_str("</ol></section>\n");
        }
        tables::figures(page, self)?;
        timeline::draw(page, self)?;
        tables::invariants(page, &self.notes)?;
        tables::faults(page, &self.notes)?;
        tables::parts(page, &self.parts)?;
        write!(
            page,
            "<footer><p><code>{}</code></p><p>Began {}.</p></footer>\n</main>\n</html>\n",
            Text(&self.command),
            httpdate::fmt_http_date(self.begun),
        )
    }
}

/// Text between tags.
struct Text<'a>(&'a str);

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for letter in self.0.chars() {
            match letter {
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

/// `1234567` as `1,234,567`.
pub(crate) fn grouped(count: usize) -> String {
    let digits = count.to_string();
    let mut text = String::new();
    for (place, digit) in digits.char_indices() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A time as a reader says it: `38 ms`, `4.2 s`, `12 min`.
pub(crate) fn spoken(time: Duration) -> String {
    match time.as_secs() {
        0 => format!("{} ms", time.as_millis()),
        1..=99 => format!("{:.1} s", time.as_secs_f64()),
        seconds => format!("{} min {} s", seconds / 60, seconds % 60),
    }
}

#[cfg(test)]
mod tests;
