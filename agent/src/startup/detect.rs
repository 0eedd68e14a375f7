//! Detects the boot id and the resources that `--resources` omits, once at startup.

use std::fs;
use std::io;
use std::path::Path;

use tracing::warn;

use resources::format::parse;
use resources::resource::Resource;

use crate::RunError;
use crate::config::Config;

const MB: u64 = 1 << 20;
const GB_IN_MB: u64 = 1_024;

/// Returns the resources from the flag plus the detected ones for omitted names.
pub(crate) fn resources(config: &Config) -> Result<Vec<Resource>, RunError> {
    let mut resources: Vec<Resource> = config.resources.iter().cloned().collect();
    let is_absent = |name: &str| !config.resource_names.contains(name);
    let mut detected = Vec::new();
    if is_absent("cpus") {
        detected
            .push(format!("cpus:{}", std::thread::available_parallelism().map_or(1, usize::from)));
    }
    if is_absent("mem") {
        detected.push(format!("mem:{}", usable_mb(memory_mb(), GB_IN_MB, 2 * GB_IN_MB)));
    }
    if is_absent("disk") {
        let total = file_system_mb(&config.work_dir)
            .map_err(|source| RunError::io(&config.work_dir, source))?;
        detected.push(format!("disk:{}", usable_mb(total, 5 * GB_IN_MB, 10 * GB_IN_MB)));
    }
    if is_absent("ports") {
        detected.push(format!("ports:{}", config.default_ports));
    }
    let detected = parse::resources_text(&detected.join(";"), &config.default_role)
        .map_err(|error| RunError::Detection(error.to_string()))?;
    resources.extend(detected.iter().cloned());
    Ok(resources)
}

/// Leaves `reserve` to the system if the total reaches `threshold`, and half otherwise, as Mesos
/// does.
fn usable_mb(total: u64, reserve: u64, threshold: u64) -> u64 {
    if total >= threshold { total - reserve } else { total / 2 }
}

fn memory_mb() -> u64 {
    let info = rustix::system::sysinfo();
    info.totalram.saturating_mul(info.mem_unit.into()) / MB
}

fn file_system_mb(path: &Path) -> io::Result<u64> {
    let stat = rustix::fs::statvfs(path)?;
    Ok(stat.f_blocks.saturating_mul(stat.f_frsize) / MB)
}

/// Returns the host's boot id.
pub(crate) fn boot_id(config: &Config) -> String {
    if let Some(boot_id) = &config.boot_id {
        return boot_id.clone();
    }
    match fs::read_to_string("/proc/sys/kernel/random/boot_id") {
        Ok(text) => text.trim().to_owned(),
        Err(error) => {
            warn!(%error, "cannot read the kernel's boot id; every start counts as a reboot");
            crate::startup::recovery::random_hex()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detection_leaves_a_reserve_for_the_system() {
        assert_eq!(usable_mb(16_384, 1_024, 2_048), 15_360);
        assert_eq!(usable_mb(1_000, 1_024, 2_048), 500);
    }
}
