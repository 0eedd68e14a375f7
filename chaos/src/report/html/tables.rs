//! The totals and tables of the HTML report.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::time::Duration;

use super::timeline::class;
use super::{DrillRun, Escaped, Headline, Run, format_count, format_duration};
use crate::report::record::invariant::Invariant;
use crate::report::record::{Fault, Recording, Span};
use crate::report::{Pause, count};

/// Writes the worst pauses of the drills that measure them.
pub(super) fn pauses(page: &mut String, drills: &[DrillRun]) -> fmt::Result {
    for DrillRun { summary, .. } in drills.iter().filter(|it| !it.summary.pauses.is_empty()) {
        page.push_str("<section class=\"figures\">");
        for (index, Pause { millis, case }) in summary.pauses.iter().enumerate() {
            let time =
                format_duration(Duration::from_millis((*millis).try_into().unwrap_or(u64::MAX)));
            let name = if index == 0 { "worst pause: " } else { "" };
            write!(page, "<div><b>{time}</b><span>{name}{}</span></div>", Escaped(case))?;
        }
        page.push_str("</section>\n");
    }
    Ok(())
}

/// Writes a highlighted list, unless it is empty.
pub(super) fn problems(page: &mut String, title: &str, texts: &[impl AsRef<str>]) -> fmt::Result {
    if texts.is_empty() {
        return Ok(());
    }
    writeln!(page, "<section class=\"wrong\"><h2>{title}</h2><ol>")?;
    for text in texts {
        writeln!(page, "<li>{}</li>", Escaped(text.as_ref()))?;
    }
    page.push_str("</ol></section>\n");
    Ok(())
}

/// Writes the tables of the drills that measure pauses.
pub(super) fn cases(page: &mut String, drills: &[DrillRun]) -> fmt::Result {
    for DrillRun { summary, .. } in drills.iter().filter(|it| !it.summary.pauses.is_empty()) {
        writeln!(
            page,
            "<section><h2>Cases</h2><p class=\"about\">A pause is the longest time without an \
             acknowledged write. About 100 ms means no pause.</p>\
             <pre class=\"picture\">{}\n{}</pre></section>",
            Escaped(&summary.table),
            Escaped(&summary.totals)
        )?;
    }
    Ok(())
}

pub(super) fn totals(page: &mut String, run: &Run) -> fmt::Result {
    let responses = run.recording.totals();
    let mut gaps: Vec<Duration> = run.recording.gaps.iter().map(Span::length).collect();
    gaps.sort_unstable();
    let number = |count: u32| format_count(usize::try_from(count).unwrap_or(usize::MAX));
    let outage = |gap: Option<&Duration>| gap.map_or("none".to_owned(), |it| format_duration(*it));
    let mut all = Vec::new();
    if run.shows_outages() {
        all.push(("longest outage", outage(gaps.last())));
        all.push(("median outage", outage(gaps.get(gaps.len() / 2))));
    }
    all.extend([
        ("acknowledged", number(responses.accepted)),
        ("read", number(responses.read)),
        ("refused", number(responses.refused)),
        ("unknown outcome", number(responses.unknown)),
        ("terms", format_count(run.recording.leaderships.len())),
    ]);
    page.push_str("<section class=\"figures\">");
    for (name, value) in all {
        write!(page, "<div><b>{value}</b><span>{name}</span></div>")?;
    }
    page.push_str("</section>\n");
    Ok(())
}

/// Writes the worst gaps of a live drill, what limits their meaning, and each failover.
pub(super) fn failovers(
    page: &mut String,
    headline: &Headline,
    drills: &[DrillRun],
) -> fmt::Result {
    page.push_str("<section class=\"figures\">");
    for (name, gap) in &headline.gaps {
        write!(page, "<div><b>{gap}</b><span>worst gap for {name}</span></div>")?;
    }
    page.push_str("</section>\n");
    for warning in &headline.warnings {
        writeln!(page, "<p><b>Warning:</b> {}</p>", Escaped(warning))?;
    }
    for DrillRun { description, summary, .. } in drills {
        for skipped in &summary.skipped {
            writeln!(page, "<p><b>Skipped:</b> {}</p>", Escaped(skipped))?;
        }
        writeln!(
            page,
            "<section><h2>Failovers</h2><p class=\"about\">{description}. A gap is the longest \
             time between two successful calls.</p><pre class=\"picture\">{}\n{}</pre></section>",
            Escaped(&summary.table),
            Escaped(&summary.totals)
        )?;
    }
    Ok(())
}

pub(super) fn invariants(page: &mut String, run: &Run) -> fmt::Result {
    page.push_str(
        "<section><h2>Invariants</h2><table>\n<tr><th>Invariant</th>\
         <th class=\"number\">Checked</th><th></th></tr>\n",
    );
    for invariant in Invariant::ALL {
        let checks = run.recording.checks.get(&invariant).cloned().unwrap_or_default();
        let count = format_count(usize::try_from(checks.count).unwrap_or(usize::MAX));
        let (class, verdict) = match (checks.count, checks.violated) {
            (0, 0) if run.headline.is_some() => continue,
            (0, 0) => ("idle", "not exercised".to_owned()),
            (_, 0) => ("held", "held".to_owned()),
            (_, violated) => ("broken", format!("violated {violated} ×")),
        };
        writeln!(
            page,
            "<tr><td>{}<small>{}</small></td><td class=\"number\">{count}</td>\
             <td class=\"{class}\">{verdict}</td></tr>",
            invariant.statement(),
            invariant.reason()
        )?;
    }
    page.push_str("</table></section>\n");
    Ok(())
}

/// Writes the faults by kind, with the outages that overlapped them.
pub(super) fn faults(page: &mut String, recording: &Recording) -> fmt::Result {
    let mut kinds: BTreeMap<(&str, &str), Vec<&Fault>> = BTreeMap::new();
    for fault in &recording.faults {
        let target = match fault.target.split_once(' ') {
            Some(("master", _)) => "master",
            _ if fault.target.starts_with("agent") => "agent",
            _ => fault.target.as_str(),
        };
        kinds.entry((target, fault.kind.as_str())).or_default().push(fault);
    }
    if kinds.is_empty() {
        return Ok(());
    }
    page.push_str(
        "<section><h2>Faults</h2><p class=\"about\">An outage is counted for every fault that \
         overlapped it.</p><table>\n<tr><th></th>\
         <th class=\"number\">Count</th><th class=\"number\">Median length</th>\
         <th class=\"number\">Median outage</th><th class=\"number\">Longest outage</th></tr>\n",
    );
    for ((target, kind), faults) in kinds {
        let mut lengths: Vec<Duration> = faults.iter().map(|fault| fault.span.length()).collect();
        lengths.sort_unstable();
        let overlaps = |gap: &&Span| {
            let intersects = |span: Span| span.from <= gap.until && gap.from <= span.until;
            faults.iter().any(|fault| intersects(fault.span))
        };
        let mut gaps: Vec<Duration> =
            recording.gaps.iter().filter(overlaps).map(Span::length).collect();
        gaps.sort_unstable();
        let format =
            |time: Option<&Duration>| time.map_or("–".to_owned(), |time| format_duration(*time));
        writeln!(
            page,
            "<tr><td><i class=\"{}\" style=\"display:inline-block;width:.8rem;height:.8rem;\
             border-radius:.15rem;margin-right:.5rem\"></i>{} {}</td><td class=\"number\">{}</td>\
             <td class=\"number\">{}</td><td class=\"number\">{}</td><td class=\"number\">{}</td>\
             </tr>",
            class(kind),
            Escaped(target),
            Escaped(kind),
            faults.len(),
            format(lengths.get(lengths.len() / 2)),
            format(gaps.get(gaps.len() / 2)),
            format(gaps.last()),
        )?;
    }
    page.push_str("</table></section>\n");
    Ok(())
}

pub(super) fn drills(page: &mut String, drills: &[DrillRun]) -> fmt::Result {
    page.push_str(
        "<section><h2>Drills</h2><p class=\"about\">The command below each one repeats it.\
         </p><table>\n<tr><th></th><th class=\"number\">Rounds</th>\
         <th class=\"number\">Operations</th><th class=\"number\">Duration</th><th></th></tr>\n",
    );
    for drill in drills {
        let (class, verdict) = match drill.summary.violations.len() {
            0 if drill.summary.rounds == 0 => ("idle", "skipped".to_owned()),
            0 if drill.summary.misses.is_empty() => ("held", "held".to_owned()),
            0 => ("broken", format!("{} missed", drill.summary.misses.len())),
            number => ("broken", count(number, "violation")),
        };
        write!(
            page,
            "<tr><td>{}<small>{}</small><small><code>{}</code></small>",
            drill.name,
            Escaped(drill.description),
            Escaped(&drill.rerun_command)
        )?;
        if !drill.summary.table.is_empty() && drill.summary.pauses.is_empty() {
            let (table, totals) = (Escaped(&drill.summary.table), Escaped(&drill.summary.totals));
            let open = if drills.len() == 1 { " open" } else { "" };
            write!(page, "<details{open}><summary>Rounds</summary><pre>{table}</pre>")?;
            write!(page, "<small style=\"white-space:pre-line\">{totals}</small></details>")?;
        }
        for skipped in &drill.summary.skipped {
            write!(page, "<small>Skipped: {}</small>", Escaped(skipped))?;
        }
        writeln!(
            page,
            "</td><td class=\"number\">{}</td><td class=\"number\">{}</td>\
             <td class=\"number\">{}</td><td class=\"{class}\">{verdict}</td></tr>",
            drill.summary.rounds,
            format_count(drill.summary.operations),
            format_duration(drill.span.length()),
        )?;
    }
    page.push_str("</table></section>\n");
    Ok(())
}
