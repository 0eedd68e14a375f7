//! What openraft gets in the place of the crate `base2histogram`: histograms that count nothing.
//!
//! openraft fills histograms even without its feature `runtime-stats`, which alone can read them
//! and is off here. The first one makes the tables for all sixteen widths of buckets: 25 MiB, as
//! much as a whole idle master may take. This crate goes, with its line under `[patch]`, once
//! either library does without that. No metric of ours comes from here.

use std::fmt;
use std::marker::PhantomData;

/// Forgets what it is told.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// An empty one, which it stays.
    pub const fn new() -> Self {
        Self(PhantomData)
    }
    /// Forgets a value.
    pub const fn record(&mut self, _value: u64) {}
    /// Forgets a value that was seen several times.
    pub const fn record_n(&mut self, _value: u64, _count: u64) {}
    /// Those of no samples.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// The percentiles that openraft names.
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

/// The picture of no samples.
#[derive(Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// An empty one, which it stays.
    pub const fn new() -> Self {
        Self
    }
    /// Leaves a histogram out.
    pub const fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}
