//! One value in a table or a list of properties, and the links between pages.

use schema::{Absence, Label, Shares};

use super::Link;
use super::format::{self, Text};
use crate::url;

#[derive(Default)]
pub(crate) struct Cell {
    pub(crate) parts: Vec<Link>,
    /// The CSS class of each part.
    pub(crate) class: &'static str,
    pub(crate) tooltip: String,
    /// A second line in small type.
    pub(crate) note: String,
    /// The CSS class and the percentage of each bar, drawn over each other.
    pub(crate) bars: Vec<(&'static str, f64)>,
    /// The reserved and the used amount, as the key to the bars.
    pub(crate) legend: Option<(String, String)>,
    /// Whether the parts are a message of the masters or of an agent.
    pub(crate) is_message: bool,
    /// The level in a tree.
    pub(crate) depth: usize,
}

impl Cell {
    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.bars.is_empty() && self.note.is_empty()
    }

    pub(crate) fn messages(&mut self) -> impl Iterator<Item = &mut String> {
        let parts = self.is_message.then_some(&mut self.parts).into_iter().flatten();
        parts.map(|it| &mut it.text).chain([&mut self.note])
    }

    pub(crate) fn class(self, class: &'static str) -> Self {
        Self { class, ..self }
    }

    pub(crate) fn note(self, note: impl ToString) -> Self {
        Self { note: note.to_string(), ..self }
    }

    pub(crate) fn bar(mut self, class: &'static str, part: f64, whole: f64) -> Self {
        // Anything above zero stays visible.
        let percent = if part > 0.0 { (100.0 * part / whole).clamp(1.0, 100.0) } else { 0.0 };
        self.bars.push((class, percent.round()));
        self
    }

    /// Bounds the size of a cell in a table.
    pub(crate) fn abridged(mut self) -> Self {
        const PARTS_MAX: usize = 4;
        const CHARS_MAX: usize = 240;
        if self.parts.len() > PARTS_MAX {
            self.parts.truncate(PARTS_MAX);
            self.parts.push(Link::new("…", ""));
        }
        let chars_max = CHARS_MAX / self.parts.len().max(1);
        for part in &mut self.parts {
            part.text = format::shorten(&part.text, chars_max);
        }
        self.note = format::shorten(&self.note, CHARS_MAX);
        self
    }
}

impl FromIterator<Link> for Cell {
    fn from_iter<T: IntoIterator<Item = Link>>(parts: T) -> Self {
        let parts = parts.into_iter().filter(|part| !part.text.is_empty()).collect();
        Self { parts, ..Self::default() }
    }
}

pub(crate) fn text(text: impl ToString) -> Cell {
    link(text, "")
}

pub(crate) fn link(text: impl ToString, href: impl ToString) -> Cell {
    Cell::from_iter([Link::new(text, href)])
}

pub(crate) fn field(value: &impl Text) -> Cell {
    text(value.text())
}

pub(crate) fn message(value: &impl Text) -> Cell {
    Cell { is_message: true, ..field(value) }
}

pub(crate) fn tags(texts: impl IntoIterator<Item = impl ToString>) -> Cell {
    texts.into_iter().map(|text| Link::new(text, "")).collect::<Cell>().class("tag")
}

pub(crate) fn labels(labels: &[Label]) -> Cell {
    tags(labels.iter().map(|Label { key, value }| match value {
        Some(value) => format!("{key}={value}"),
        None => key.clone(),
    }))
}

pub(crate) fn state(name: &str) -> Cell {
    let name = format::words(name);
    let class = match name.as_str() {
        "active" | "ready" | "running" | "finished" | "connected" | "accepted" | "leader"
        | "fit" | "passed" | "current" => "badge good",
        "failed" | "error" | "lost" | "dropped" | "unreachable" | "unavailable" | "refused"
        | "inconsistent" | "halted" | "degraded" | "down" | "backoff" | "unfit" => "badge bad",
        "pending" | "disconnected" | "draining" | "trash" | "waiting" | "candidate" | "killing"
        | "deleting" | "superseded" | "skipped" | "overdue" | "unplanned" | "absent"
        | "trashed" | "in doubt" => "badge warn",
        "protected" | "moving" | "incoming" | "deploying" | "updating" | "staging" | "starting"
        | "copying" | "filling" => "badge info",
        _ => "badge",
    };
    text(name).class(class)
}

/// Shows the state of an agent or a volume, and the reason why the agent is not serving.
pub(crate) fn state_with_absence(name: &str, absence: Option<&Absence>) -> Cell {
    state(name).note(absence.map(|it| it.describe(format::now())).unwrap_or_default())
}

pub(crate) fn amount(name: &str, value: f64) -> Cell {
    if value > 0.0 { text(format::amount(name, value)) } else { Cell::default() }
}

/// Shows a Unix time as an age.
pub(crate) fn age(time: f64) -> Cell {
    let age = format::duration((format::now() - time).round().max(1.0));
    Cell { tooltip: format::utc(time), ..text(format!("{age} ago")).class("nowrap") }
}

pub(crate) fn time(time: impl Into<Option<f64>>) -> Cell {
    text(time.into().map(format::utc).unwrap_or_default())
}

pub(crate) fn duration(seconds: Option<f64>) -> Cell {
    text(seconds.map(format::duration).unwrap_or_default())
}

/// Shows the reserved and the used amount of a resource as parts of a capacity.
pub(crate) fn share(shares: &Shares, name: &str, capacity: f64) -> Cell {
    let (reserved, used) = match name {
        "cpus" => (shares.reserved_cpus, shares.used_cpus),
        "mem" => (shares.reserved_mem, shares.used_mem),
        "disk" => (shares.reserved_disk, shares.used_disk),
        _ => (shares.reserved_gpus, shares.used_gpus),
    };
    let cell = Cell::default().bar("reserved", reserved, capacity).bar("used", used, capacity);
    let [reserved, used] = [reserved, used].map(|value| format::amount(name, value));
    Cell { legend: Some((reserved, used)), ..cell }
}

/// Like `share`, and also shows the capacity.
pub(crate) fn capacity(shares: &Shares, name: &str, total: f64) -> Cell {
    Cell { parts: text(format::amount(name, total)).parts, ..share(shares, name, total) }
}

pub(crate) fn fullness(percent: Option<u64>) -> Cell {
    let Some(percent) = percent.map(|it| it as f64) else {
        return Cell::default().note("not measured");
    };
    text(format!("{percent}%")).bar(fill(percent), percent, 100.0)
}

/// Returns the class of a bar that warns when it is nearly full.
pub(crate) const fn fill(percent: f64) -> &'static str {
    match percent {
        ..90.0 => "fill",
        ..95.0 => "fill warn",
        _ => "fill bad",
    }
}

/// Returns the id suffix that commands accept, such as `S0`.
pub(crate) fn suffix(id: &str) -> &str {
    id.rsplit('-').next().unwrap_or(id)
}

pub(crate) fn agent(id: &str, hostname: &impl Text) -> Cell {
    let (short, hostname) = (suffix(id), hostname.text());
    let name = if hostname.is_empty() { short.to_owned() } else { format!("{hostname} ({short})") };
    link(name, url::page(&["agents", id]))
}

/// Links each name to the page below `parent`.
pub(crate) fn pages(parent: &[&str], names: &[impl AsRef<str>]) -> Cell {
    let link = |name: &str| Link::new(name, url::page(&[parent, &[name]].concat()));
    names.iter().map(|name| link(name.as_ref())).collect()
}

pub(crate) fn role(role: &impl Text) -> Cell {
    pages(&["roles"], &[role.text()])
}

pub(crate) fn framework(id: &str, name: &str) -> Cell {
    link(if name.is_empty() { id } else { name }, url::page(&["frameworks", id]))
}

pub(crate) fn reservation(agent: &str, id: &str) -> Cell {
    link(id.get(..12).unwrap_or(id), url::page(&["reservations", agent, id])).class("mono nowrap")
}
