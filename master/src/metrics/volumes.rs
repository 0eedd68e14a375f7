//! Metrics of the usage of single volumes.

use super::inputs::MetricInputs;
use super::{Sample, count};
use crate::leader::MeasuredVolume;

/// Only this many of the fullest volumes get series, which bounds the size of a scrape.
pub(crate) const VOLUMES_MAX: usize = 1_000;

type Value = fn(&MeasuredVolume) -> f64;

const GAUGES: [(&str, &str, Value); 4] = [
    ("master_volume_size_bytes", "The size of a volume.", |it| count(it.size_bytes)),
    ("master_volume_used_bytes", "Disk space used by a volume.", |it| count(it.usage.bytes)),
    ("master_volume_used_inodes", "Inodes used by a volume.", |it| count(it.usage.inodes)),
    ("master_volume_used_ratio", "How full a volume is, by bytes or by inodes.", |it| {
        count(it.usage.percent(it.size_bytes)) / 100.0
    }),
];

pub(super) fn samples(inputs: &MetricInputs) -> Vec<Sample> {
    let samples = GAUGES.into_iter().flat_map(|(family, help, value)| {
        inputs.volumes.iter().map(move |volume| {
            Sample::gauge(family, help, value(volume))
                .label("agent", volume.key.agent_id.to_string())
                .label("role", volume.key.role.to_string())
                .label("volume", volume.key.volume_id.to_string())
        })
    });
    samples.collect()
}
