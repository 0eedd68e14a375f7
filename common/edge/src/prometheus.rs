//! Metric samples, and their Prometheus text format, version 0.0.4.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// One value with its names.
#[derive(Debug, Clone, PartialEq)]
pub struct Sample {
    /// The name in `/metrics/snapshot`, if Mesos has this metric.
    pub mesos: Option<Cow<'static, str>>,
    /// The Prometheus series. `None` for per-framework metrics, whose cardinality is unbounded.
    series: Option<Series>,
    /// The value.
    pub value: f64,
    /// Whether `mesos` contains the name of a role or framework.
    pub has_tenant_name: bool,
}

impl Sample {
    /// Creates a value that can rise and fall.
    pub fn gauge(family: &'static str, help: &'static str, value: f64) -> Self {
        let series = Series { family, help, kind: "gauge", labels: Vec::new() };
        Self { mesos: None, series: Some(series), value, has_tenant_name: false }
    }
    /// Creates a value that only rises while the process runs.
    pub fn counter(family: &'static str, help: &'static str, value: u64) -> Self {
        Self::fractional_counter(family, help, value as f64)
    }
    /// Creates a counter with a fractional value.
    pub fn fractional_counter(family: &'static str, help: &'static str, value: f64) -> Self {
        let series = Series { family, help, kind: "counter", labels: Vec::new() };
        Self { mesos: None, series: Some(series), value, has_tenant_name: false }
    }
    /// Creates a sample that appears only in `/metrics/snapshot`.
    pub fn only_mesos(name: impl Into<Cow<'static, str>>, value: f64) -> Self {
        Self { mesos: Some(name.into()), series: None, value, has_tenant_name: false }
    }
    /// Like `only_mesos`, for a name that contains a role or framework.
    pub fn for_tenant(name: String, value: f64) -> Self {
        Self { has_tenant_name: true, ..Self::only_mesos(name, value) }
    }
    /// Adds the Mesos name.
    pub fn mesos(self, name: impl Into<Cow<'static, str>>) -> Self {
        Self { mesos: Some(name.into()), ..self }
    }
    /// Adds a Prometheus label.
    pub fn label(mut self, name: &'static str, value: impl Into<Cow<'static, str>>) -> Self {
        if let Some(series) = &mut self.series {
            series.labels.push((name, value.into()));
        }
        self
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Series {
    /// The metric name. Series with the same name share one help text and type.
    family: &'static str,
    help: &'static str,
    kind: &'static str,
    /// Label names and unescaped values.
    labels: Vec<(&'static str, Cow<'static, str>)>,
}

/// Renders the samples that have a series, grouped and sorted by metric name.
pub fn render(samples: &[Sample]) -> String {
    let mut families: BTreeMap<&str, Vec<(&Series, f64)>> = BTreeMap::new();
    for (series, value) in samples.iter().filter_map(|it| Some((it.series.as_ref()?, it.value))) {
        families.entry(series.family).or_default().push((series, value));
    }
    let mut text = String::new();
    for (family, samples) in families {
        let (Series { help, kind, .. }, _) = samples[0];
        // Writing to a string cannot fail.
        let _ = writeln!(text, "# HELP {family} {help}\n# TYPE {family} {kind}");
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
        let plain = Sample::gauge("b", "B.", 1.5);
        let labelled = Sample::gauge("b", "B.", 0.0).label("x", "\"\\\n").label("y", "1");
        let counter = Sample::counter("a_total", "A.", 2);
        assert_eq!(
            render(&[plain, counter, labelled, Sample::only_mesos("c", 1.0)]),
            "# HELP a_total A.\n# TYPE a_total counter\na_total 2\n\
             # HELP b B.\n# TYPE b gauge\nb 1.5\nb{x=\"\\\"\\\\\\n\",y=\"1\"} 0\n"
        );
    }
}
