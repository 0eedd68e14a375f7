//! The amounts that a task or executor may use, and the report of a breach.

use std::path::PathBuf;

use proto::mesos::v1;
use resources::task::StatusReason;
use serde::{Deserialize, Serialize};

/// The value of a cap that does not limit anything. Sums saturate at it.
pub(crate) const UNLIMITED: u64 = u64::MAX;
/// Bytes in one MiB of a resource.
pub(crate) const MEGABYTE: u64 = 1 << 20;

/// CPU in thousandths and memory in bytes. A cap is the task's `limits` entry, or else its request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Limits {
    pub(crate) cpu: u64,
    pub(crate) cpu_cap: u64,
    /// Whether a finite `limits` entry asks for the CPU cap, even without `--cgroups-enable-cfs`.
    pub(crate) has_cpu_limit: bool,
    pub(crate) memory: u64,
    pub(crate) memory_cap: u64,
    /// Whether there is a finite `limits` entry for memory.
    pub(crate) has_memory_limit: bool,
}

/// Everything that is enforced for one task, or for an executor without its tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Allocation {
    pub(crate) limits: Limits,
    /// Whether the limits apply to the task alone, and not only to its executor as a whole.
    pub(crate) is_separate: bool,
    /// The disk for the sandbox; 0 if none was requested.
    pub(crate) sandbox_bytes: u64,
    /// The writable persistent volumes that nothing else keeps within their size.
    pub(crate) volumes: Vec<VolumeQuota>,
}

/// The size of a persistent volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VolumeQuota {
    pub(crate) id: String,
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
}

impl Allocation {
    /// Adds up the allocations that share an executor.
    pub(crate) fn sum<'a>(all: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        for Self { limits, is_separate, sandbox_bytes, volumes } in all {
            let total = &mut sum.limits;
            total.cpu = total.cpu.saturating_add(limits.cpu);
            total.cpu_cap = total.cpu_cap.saturating_add(limits.cpu_cap);
            // A task with a cap of its own must not bring one on the others.
            total.has_cpu_limit |= limits.has_cpu_limit && !is_separate;
            total.memory = total.memory.saturating_add(limits.memory);
            total.memory_cap = total.memory_cap.saturating_add(limits.memory_cap);
            total.has_memory_limit |= limits.has_memory_limit;
            sum.sandbox_bytes = sum.sandbox_bytes.saturating_add(*sandbox_bytes);
            sum.volumes.extend_from_slice(volumes);
        }
        sum
    }
}

/// A resource whose limit ends a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Limited {
    Memory,
    Disk,
}

/// A breach of a limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Limitation {
    pub(crate) resource: Limited,
    pub(crate) used_bytes: u64,
    /// The explanation for the framework, with the numbers.
    pub(crate) message: String,
}

impl Limitation {
    pub(crate) fn reason(&self) -> StatusReason {
        match self.resource {
            Limited::Memory => StatusReason::ContainerLimitationMemory,
            Limited::Disk => StatusReason::ContainerLimitationDisk,
        }
    }

    /// Builds `TaskStatus.limitation`, which holds the amount that was used.
    pub(crate) fn to_wire(&self) -> v1::TaskResourceLimitation {
        let name = match self.resource {
            Limited::Memory => "mem",
            Limited::Disk => "disk",
        };
        let used = u32::try_from(self.used_bytes.div_ceil(MEGABYTE)).unwrap_or(u32::MAX);
        let resource = v1::Resource {
            name: name.to_owned(),
            r#type: v1::value::Type::Scalar.into(),
            scalar: Some(v1::value::Scalar { value: used.into() }),
            ..Default::default()
        };
        v1::TaskResourceLimitation { resources: vec![resource] }
    }
}

/// Formats bytes as MiB with at most one decimal, rounded up.
pub(crate) fn megabytes(bytes: u64) -> String {
    let tenths = bytes.saturating_mul(10).div_ceil(MEGABYTE);
    match (tenths / 10, tenths % 10) {
        (whole, 0) => format!("{whole} MiB"),
        (whole, tenth) => format!("{whole}.{tenth} MiB"),
    }
}
