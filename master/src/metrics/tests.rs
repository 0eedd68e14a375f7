//! Tests metric names and the Prometheus format.

use std::collections::BTreeSet;
use std::time::Duration;

use http::StatusCode;
use resources::operation::Operation;

use super::*;

#[test]
fn each_family_has_one_help_and_type() {
    let counters = Counters::default();
    counters.count(StatusCode::ACCEPTED);
    counters.count(StatusCode::OK);
    let uptime = Duration::from_millis(1500);
    let inputs = MetricInputs { is_leader: true, uptime, ..MetricInputs::default() };
    let text = prometheus(&samples(&inputs, &counters));
    assert!(text.contains("# TYPE master_uptime_seconds gauge\nmaster_uptime_seconds 1.5\n"));
    assert!(text.contains("master_http_responses_total{class=\"2xx\"} 2\n"), "{text}");
    assert!(text.contains("master_elected 1\n"));
    counters.count(StatusCode::FORBIDDEN);
    counters.count(StatusCode::IM_A_TEAPOT);
    counters.accepted(&Operation::Destroy { volumes: Vec::new() });
    let later = prometheus(&samples(&inputs, &counters));
    for line in [
        "master_http_refusals_total{reason=\"forbidden\"} 1\n",
        "master_http_refusals_total{reason=\"other\"} 1\n",
        "master_http_refusals_total{reason=\"conflict\"} 0\n",
        "master_operations_accepted_total{operation=\"destroy\"} 1\n",
    ] {
        assert!(later.contains(line), "{later}");
    }
    for line in text.lines().filter(|line| line.starts_with("# TYPE")) {
        assert_eq!(text.matches(line).count(), 1, "{line}");
        // By Prometheus convention, counters and only counters end in `_total`.
        assert_eq!(line.contains("_total "), line.ends_with(" counter"), "{line}");
    }
}

#[test]
fn mesos_names_are_unique() {
    let samples = samples(&MetricInputs::default(), &Counters::default());
    let names: Vec<_> = samples.iter().filter_map(|sample| sample.mesos.clone()).collect();
    let unique: BTreeSet<_> = names.iter().collect();
    assert_eq!(unique.len(), names.len());
    assert!(names.iter().any(|name| name == "master/disk_total"));
}

#[test]
fn timers_have_the_last_value_and_quantiles() {
    assert_eq!(timer("t", &Vec::new()), []);
    let times: Vec<Duration> = (1..=100).rev().map(Duration::from_secs).collect();
    let samples = timer("t", &times);
    for (name, value) in [("t", 1e3), ("t/p90", 9e4), ("t/max", 1e5), ("t/count", 100.0)] {
        assert!(samples.contains(&Sample::only_mesos(name, value)), "{name}: {samples:?}");
    }
}
