//! A no-op replacement for the `base2histogram` crate, which openraft depends on.
//!
//! openraft fills histograms even without its `runtime-stats` feature, which is the only way to
//! read them and is disabled here. The first histogram allocates tables for all sixteen bucket
//! widths: 25 MiB, the whole memory budget of an idle master. Remove this crate and its `[patch]`
//! entry once either library avoids that. No Holdfast metric depends on it.

use std::fmt;
use std::marker::PhantomData;

/// A histogram that discards all samples.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// Creates an empty histogram.
    pub const fn new() -> Self {
        Self(PhantomData)
    }
    /// Discards a sample.
    pub const fn record(&mut self, _value: u64) {}
    /// Discards a repeated sample.
    pub const fn record_n(&mut self, _value: u64, _count: u64) {}
    /// Returns all-zero statistics.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// The percentiles that openraft refers to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "all are 0")]
pub struct PercentileStats {
    pub samples: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not counted")
    }
}

/// A chart that is always empty.
#[derive(Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// Creates an empty chart.
    pub const fn new() -> Self {
        Self
    }
    /// Discards a histogram.
    pub const fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}
