//! The SVG timeline of a run: throughput, leaders and faults on one time axis, split into strips.

use std::fmt::{self, Write as _};
use std::time::Duration;

use super::{Escaped, Run, format_duration};
use crate::report::record::{Counts, Span};

/// Dimensions of a strip, in SVG user units.
const WIDTH: f64 = 1120.0;
const LEFT: f64 = 76.0;
const HEAD: f64 = 18.0;
const CURVE: f64 = 92.0;
const LANE: f64 = 17.0;
const FOOT: f64 = 20.0;

/// Preferred seconds per strip, and the maximum number of strips.
const STRIP_SECONDS: u64 = 300;
const STRIPS_MAX: u64 = 5;

/// Candidate tick intervals in seconds, and the maximum number of ticks per strip.
const TICK_INTERVALS: [u64; 12] = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1_800, 3_600];
const TICKS_MAX: u64 = 12;

/// Minimum visible width of a bar.
const BAR_MIN: f64 = 1.6;

/// CSS classes of leaders, by process index.
const LEADER_CLASSES: [&str; 5] = ["one", "two", "three", "four", "five"];

/// One strip of time.
struct Strip<'a> {
    run: &'a Run,
    /// Fault lanes: the processes, then other targets such as the clients.
    lanes: &'a [String],
    /// Peak operations per second of the whole run.
    peak: u32,
    begin: u64,
    length: u64,
}

pub(super) fn draw(page: &mut String, run: &Run) -> fmt::Result {
    let total = run.duration.as_secs() + 1;
    let strips = total.div_ceil(STRIP_SECONDS).min(STRIPS_MAX);
    let length = total.div_ceil(strips);
    let mut lanes = run.members.clone();
    for fault in &run.recording.faults {
        if !lanes.contains(&fault.target) {
            lanes.push(fault.target.clone());
        }
    }
    let peak = run.recording.seconds.iter().map(served).max().unwrap_or_default().max(1);
    page.push_str(
        "<section><h2>Timeline</h2><p class=\"about\">The curve counts \
         operations that were acknowledged or read each second. Below it are the leader and the \
         faults of each process. Hover over a bar for details.</p>\
         <div class=\"picture\">\n",
    );
    for begin in (0..total).step_by(usize::try_from(length).unwrap_or(usize::MAX)) {
        Strip { run, lanes: &lanes, peak, begin, length }.draw(page)?;
    }
    page.push_str("<ul class=\"legend\">");
    let mut drawn: Vec<&str> = run.recording.faults.iter().map(|it| class(&it.kind)).collect();
    drawn.extend(["served", "gap"]);
    drawn.extend((run.recording.totals().unknown > 0).then_some("unknown"));
    for (class, name) in [
        ("served", "operations per second"),
        ("gap", "outage of 0.1 s or more"),
        ("unknown", "calls with unknown outcome"),
        ("killed", "killed"),
        ("stopped", "stopped"),
        ("lines", "link cut, or one-way"),
        ("slow", "link slow"),
        ("dropped", "port dropped"),
        ("degraded", "master degraded"),
        ("transfer", "leadership transferred"),
        ("isolated", "leader isolated"),
    ] {
        if drawn.contains(&class) {
            write!(page, "<li><i class=\"{class}\"></i>{name}</li>")?;
        }
    }
    page.push_str("</ul></div></section>\n");
    Ok(())
}

fn served(second: &Counts) -> u32 {
    second.accepted + second.read
}

impl Strip<'_> {
    fn x(&self, time: Duration) -> f64 {
        let end = seconds(self.length);
        let inside = (time.as_secs_f64() - seconds(self.begin)).clamp(0.0, end);
        LEFT + inside / end * (WIDTH - LEFT)
    }

    /// Returns a bar's left edge and width, or `None` if it lies outside this strip.
    fn bar(&self, span: Span) -> Option<(f64, f64)> {
        let (begin, end) = (self.begin, self.begin + self.length);
        let is_inside =
            span.until.as_secs_f64() >= seconds(begin) && span.from.as_secs_f64() < seconds(end);
        let left = self.x(span.from);
        is_inside.then(|| (left, (self.x(span.until) - left).max(BAR_MIN)))
    }

    fn draw(&self, page: &mut String) -> fmt::Result {
        let lanes = f64::from(u32::try_from(self.lanes.len() + 1).unwrap_or(u32::MAX));
        let height = HEAD + CURVE + 8.0 + LANE * lanes + FOOT;
        writeln!(
            page,
            "<svg viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" aria-label=\"{} to {}\">",
            clock(self.begin),
            clock(self.begin + self.length)
        )?;
        self.axis(page, height)?;
        self.curve(page)?;
        self.leaders(page)?;
        self.faults(page)?;
        page.push_str("</svg>\n");
        Ok(())
    }

    fn axis(&self, page: &mut String, height: f64) -> fmt::Result {
        let baseline = HEAD + CURVE;
        let bottom = height - FOOT;
        let step = TICK_INTERVALS.into_iter().find(|step| self.length / step <= TICKS_MAX);
        let step = step.unwrap_or(self.length);
        let first = self.begin.next_multiple_of(step);
        for time in (first..=self.begin + self.length).step_by(usize::try_from(step).unwrap_or(1)) {
            let x = self.x(Duration::from_secs(time));
            writeln!(
                page,
                "<line class=\"axis\" x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"{HEAD}\" y2=\"{bottom}\"/>"
            )?;
            let anchor = if WIDTH - x < 16.0 { "end" } else { "middle" };
            let y = height - 5.0;
            let label = clock(time);
            writeln!(page, "<text x=\"{x:.1}\" y=\"{y}\" text-anchor=\"{anchor}\">{label}</text>")?;
        }
        let x = LEFT - 8.0;
        for (rate, y) in [(self.peak, HEAD + 9.0), (0, baseline)] {
            writeln!(page, "<text class=\"name\" x=\"{x}\" y=\"{y}\">{rate}/s</text>")?;
        }
        for drill in &self.run.drills {
            let Some((left, width)) = self.bar(drill.span) else { continue };
            writeln!(
                page,
                "<line class=\"border\" x1=\"{left:.1}\" x2=\"{left:.1}\" y1=\"0\" \
                 y2=\"{bottom}\"/>"
            )?;
            // About 6.6 units per character; a name that does not fit is only shown in the table.
            let label_width =
                f64::from(u32::try_from(drill.name.len()).unwrap_or(u32::MAX)) * 6.6 + 8.0;
            if label_width < width {
                let x = left + 5.0;
                writeln!(
                    page,
                    "<text class=\"drill\" x=\"{x:.1}\" y=\"11\">{}</text>",
                    drill.name
                )?;
            }
        }
        Ok(())
    }

    fn curve(&self, page: &mut String) -> fmt::Result {
        let baseline = HEAD + CURVE;
        for gap in &self.run.recording.gaps {
            if let Some((left, width)) = self.bar(*gap) {
                writeln!(
                    page,
                    "<rect class=\"gap\" x=\"{left:.1}\" y=\"{HEAD}\" width=\"{width:.1}\" \
                     height=\"{CURVE}\"><title>outage of {}</title></rect>",
                    format_duration(gap.length())
                )?;
            }
        }
        let begin = usize::try_from(self.begin).unwrap_or(usize::MAX);
        let count = usize::try_from(self.length).unwrap_or(usize::MAX);
        let all = self.run.recording.seconds.iter().zip(0_u64..).skip(begin).take(count);
        let mut path = format!("M{:.1} {baseline}", self.x(Duration::from_secs(self.begin)));
        let mut end = self.begin;
        let mut unknown = String::new();
        for (second, number) in all {
            let (left, right) = (Duration::from_secs(number), Duration::from_secs(number + 1));
            let y = baseline - f64::from(served(second)) / f64::from(self.peak) * (CURVE - 12.0);
            write!(path, "L{:.1} {y:.1}L{:.1} {y:.1}", self.x(left), self.x(right))?;
            if second.unknown > 0 {
                let bar_height = f64::from(second.unknown).min(10.0);
                writeln!(
                    unknown,
                    "<rect class=\"unknown\" x=\"{:.1}\" y=\"{:.1}\" width=\"2\" \
                     height=\"{bar_height}\"><title>{} with unknown outcome</title></rect>",
                    self.x(left),
                    baseline - bar_height,
                    second.unknown
                )?;
            }
            end = number + 1;
        }
        let x = self.x(Duration::from_secs(end));
        writeln!(page, "<path class=\"served\" d=\"{path}L{x:.1} {baseline}Z\"/>{unknown}")
    }

    fn leaders(&self, page: &mut String) -> fmt::Result {
        let top = HEAD + CURVE + 8.0;
        lane(page, top, "leader")?;
        for leadership in &self.run.recording.leaderships {
            let Some((left, width)) = self.bar(leadership.span) else { continue };
            let name = format!("master {}", leadership.master);
            let index = self.run.members.iter().position(|member| *member == name);
            let class = LEADER_CLASSES
                [index.unwrap_or(LEADER_CLASSES.len() - 1).min(LEADER_CLASSES.len() - 1)];
            let title = format!(
                "{name} led term {}, {}",
                leadership.term,
                format_duration(leadership.span.length())
            );
            rect(page, class, (left, width), top, &title)?;
            let text = leadership.master.to_string();
            if width > 12.0 {
                let (x, y) = (left + 4.0, top + 10.5);
                writeln!(page, "<text class=\"inside\" x=\"{x:.1}\" y=\"{y:.1}\">{text}</text>")?;
            }
        }
        Ok(())
    }

    fn faults(&self, page: &mut String) -> fmt::Result {
        let mut top = HEAD + CURVE + 8.0 + LANE;
        for name in self.lanes {
            lane(page, top, name)?;
            for fault in self.run.recording.faults.iter().filter(|fault| fault.target == *name) {
                let until = if fault.is_active { self.run.duration } else { fault.span.until };
                let span = Span { until, ..fault.span };
                let Some(bar) = self.bar(span) else { continue };
                let class = class(&fault.kind);
                if class == "transfer" {
                    writeln!(
                        page,
                        "<path class=\"transfer\" d=\"M{:.1} {top}l12 7l-12 7Z\">\
                         <title>{} handed over</title></path>",
                        bar.0,
                        Escaped(name)
                    )?;
                    continue;
                }
                let title = format!("{name} {}, {}", fault.kind, format_duration(span.length()));
                rect(page, class, bar, top, &title)?;
            }
            top += LANE;
        }
        Ok(())
    }
}

/// Returns the CSS class of a fault.
pub(super) fn class(kind: &str) -> &'static str {
    match kind {
        "killed" => "killed",
        "stopped" => "stopped",
        "slow" | "lossy" => "slow",
        "port dropped" | "closed-port" => "dropped",
        "slow-disk" | "hung-disk" | "starved-loop" | "hung-loop" | "hung-apply" | "blocked-log"
        | "cpu-limit" | "disk full" => "degraded",
        "handed over" => "transfer",
        "isolated" => "isolated",
        _ => "lines",
    }
}

fn lane(page: &mut String, top: f64, name: &str) -> fmt::Result {
    let (x, y, width) = (LEFT - 8.0, top + 11.0, WIDTH - LEFT);
    let height = LANE - 3.0;
    writeln!(
        page,
        "<text class=\"name\" x=\"{x}\" y=\"{y}\">{}</text><rect class=\"lane\" x=\"{LEFT}\" \
         y=\"{top}\" width=\"{width}\" height=\"{height}\"/>",
        Escaped(name)
    )
}

fn rect(page: &mut String, class: &str, bar: (f64, f64), top: f64, title: &str) -> fmt::Result {
    let height = LANE - 3.0;
    writeln!(
        page,
        "<rect class=\"{class}\" x=\"{:.1}\" y=\"{top}\" width=\"{:.1}\" height=\"{height}\" \
         rx=\"1.5\"><title>{}</title></rect>",
        bar.0,
        bar.1,
        Escaped(title)
    )
}

fn seconds(count: u64) -> f64 {
    Duration::from_secs(count).as_secs_f64()
}

fn clock(seconds: u64) -> String {
    format!("{}:{:02}", seconds / 60, seconds % 60)
}
