//! One value in a table or a list of properties, and the links between pages.

use serde_json::Value;

use super::Link;
use super::format::{self, Json as _};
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
    /// The level in a tree.
    pub(crate) depth: usize,
}

impl Cell {
    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.bars.is_empty() && self.note.is_empty()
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

pub(crate) fn field(item: &Value, key: &str) -> Cell {
    text(item.text(key))
}

pub(crate) fn tags(texts: impl IntoIterator<Item = impl ToString>) -> Cell {
    texts.into_iter().map(|text| Link::new(text, "")).collect::<Cell>().class("tag")
}

/// Shows the `labels` of a full entry.
pub(crate) fn labels(item: &Value) -> Cell {
    tags(item.list("labels").iter().map(|label| match label["value"].as_str() {
        Some(value) => format!("{}={value}", label.str("key")),
        None => label.text("key"),
    }))
}

pub(crate) fn state(name: &str) -> Cell {
    let name = format::words(name);
    let class = match name.as_str() {
        "active" | "ready" | "running" | "finished" | "connected" | "accepted" | "leader" => {
            "badge good"
        }
        "failed" | "error" | "lost" | "dropped" | "unreachable" | "unavailable" | "refused"
        | "inconsistent" | "halted" | "degraded" | "backoff" => "badge bad",
        "pending" | "disconnected" | "draining" | "trash" | "waiting" | "candidate" | "killing"
        | "deleting" => "badge warn",
        "protected" | "moving" | "incoming" | "deploying" | "updating" | "staging" | "starting"
        | "copying" => "badge info",
        _ => "badge",
    };
    text(name).class(class)
}

pub(crate) fn amount(item: &Value, name: &str) -> Cell {
    let value = Some(item.number(name)).filter(|value| *value > 0.0);
    text(value.map(|value| format::amount(name, value)).unwrap_or_default())
}

/// Shows a Unix time as an age.
pub(crate) fn age(item: &Value, key: &str) -> Cell {
    let Some(time) = item[key].as_f64() else { return Cell::default() };
    let age = format::duration((format::now() - time).round().max(1.0));
    Cell { tooltip: format::utc(time), ..text(format!("{age} ago")).class("nowrap") }
}

pub(crate) fn time(item: &Value, key: &str) -> Cell {
    text(item[key].as_f64().map(format::utc).unwrap_or_default())
}

pub(crate) fn duration(item: &Value, key: &str) -> Cell {
    text(item[key].as_f64().map(format::duration).unwrap_or_default())
}

/// Shows `reserved_NAME` and `used_NAME` as parts of a capacity.
pub(crate) fn share(item: &Value, name: &str, capacity: f64) -> Cell {
    let [reserved, used] = ["reserved", "used"].map(|it| item.number(&format!("{it}_{name}")));
    let cell = Cell::default().bar("reserved", reserved, capacity).bar("used", used, capacity);
    let [reserved, used] = [reserved, used].map(|value| format::amount(name, value));
    Cell { legend: Some((reserved, used)), ..cell }
}

/// Like `share`, for an item that has the capacity under `name`.
pub(crate) fn capacity(item: &Value, name: &str) -> Cell {
    let total = item.number(name);
    Cell { parts: text(format::amount(name, total)).parts, ..share(item, name, total) }
}

pub(crate) fn fullness(volume: &Value) -> Cell {
    let Some(percent) = volume["used_percent"].as_f64() else {
        return Cell::default().note("not measured");
    };
    let class = match percent {
        ..90.0 => "fill",
        ..95.0 => "fill warn",
        _ => "fill bad",
    };
    text(format!("{percent}%")).bar(class, percent, 100.0)
}

/// Returns the id suffix that commands accept, such as `S0`.
pub(crate) fn suffix(id: &str) -> &str {
    id.rsplit('-').next().unwrap_or(id)
}

pub(crate) fn agent_named(id: &str, hostname: &str) -> Cell {
    let short = suffix(id);
    let name = if hostname.is_empty() { short.to_owned() } else { format!("{hostname} ({short})") };
    link(name, url::page(&["agents", id]))
}

pub(crate) fn agent(item: &Value) -> Cell {
    agent_named(item.str("agent_id"), item.str("hostname"))
}

/// Links each name to the page below `parent`.
pub(crate) fn pages(parent: &[&str], names: &[&str]) -> Cell {
    names.iter().map(|name| Link::new(name, url::page(&[parent, &[*name]].concat()))).collect()
}

pub(crate) fn role(item: &Value) -> Cell {
    pages(&["roles"], &[item.str("role")])
}

pub(crate) fn framework(item: &Value) -> Cell {
    let id = item.str("framework_id");
    let name = item["framework"].as_str().filter(|name| !name.is_empty());
    link(name.unwrap_or(id), url::page(&["frameworks", id]))
}

pub(crate) fn reservation(item: &Value) -> Cell {
    let id = item.str("reservation_id");
    let href = url::page(&["reservations", item.str("agent_id"), id]);
    link(id.get(..12).unwrap_or(id), href).class("mono nowrap")
}

pub(crate) fn volumes(item: &Value) -> Cell {
    pages(&["volumes", item.str("agent_id"), item.str("role")], &item.strings("volumes"))
}
