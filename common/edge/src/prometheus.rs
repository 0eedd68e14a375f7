//! Writes metrics in the Prometheus text format, version 0.0.4.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The metric type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A value that can rise and fall.
    Gauge,
    /// A value that only rises while the process runs.
    Counter,
}

/// The name, description and labels of one time series.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Series {
    /// The metric name. Series with the same name share one help text and type.
    pub family: &'static str,
    /// The help text, on one line.
    pub help: &'static str,
    /// The metric type.
    pub kind: Kind,
    /// Label names and unescaped values.
    pub labels: Vec<(&'static str, Cow<'static, str>)>,
}

impl Series {
    /// Creates a series without labels.
    #[must_use]
    pub fn new(kind: Kind, family: &'static str, help: &'static str) -> Self {
        Self { family, help, kind, labels: Vec::new() }
    }
}

/// Renders series with their values, grouped and sorted by metric name.
pub fn render<'a>(samples: impl IntoIterator<Item = (&'a Series, f64)>) -> String {
    let mut families: BTreeMap<&str, Vec<(&Series, f64)>> = BTreeMap::new();
    for (series, value) in samples {
        families.entry(series.family).or_default().push((series, value));
    }
    let mut text = String::new();
    for (family, samples) in families {
        let (first, _) = samples[0];
        let kind = match first.kind {
            Kind::Gauge => "gauge",
            Kind::Counter => "counter",
        };
        // Writing to a string cannot fail.
        let _ = writeln!(text, "# HELP {family} {}\n# TYPE {family} {kind}", first.help);
        for (series, value) in samples {
            let _ = writeln!(text, "{family}{} {value}", labels(series));
        }
    }
    text
}

/// Formats a series' labels in braces, or returns an empty string if it has none.
fn labels(series: &Series) -> String {
    let label = |(name, value): &(&str, Cow<'_, str>)| {
        let value = value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        format!("{name}=\"{value}\"")
    };
    let labels: Vec<String> = series.labels.iter().map(label).collect();
    if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_series_and_escapes_labels() {
        let plain = Series::new(Kind::Gauge, "b", "B.");
        let labels = vec![("x", "\"\\\n".into()), ("y", "1".into())];
        let labelled = Series { labels, ..plain.clone() };
        let counter = Series::new(Kind::Counter, "a_total", "A.");
        assert_eq!(
            render([(&plain, 1.5), (&counter, 2.0), (&labelled, 0.0)]),
            "# HELP a_total A.\n# TYPE a_total counter\na_total 2\n\
             # HELP b B.\n# TYPE b gauge\nb 1.5\nb{x=\"\\\"\\\\\\n\",y=\"1\"} 0\n"
        );
    }
}
