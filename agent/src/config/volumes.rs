//! The flags that make the sizes of new volumes hard limits.

use std::ops::RangeInclusive;

use clap::Args;

use super::{ConfigError, invalid_flag};
pub use crate::storage::limits::VolumeEnforcement;

/// The unparsed flags for volume sizes.
#[derive(Debug, Clone, Args)]
pub struct VolumeFlags {
    /// How the size of new volumes is enforced: not at all, or by an ext4 image on a loop device.
    /// For XFS project quotas, use --isolation=disk/xfs instead
    #[arg(long, value_name = "none|image", default_value = "none")]
    pub volume_enforcement: String,
    /// Project ids that --isolation=disk/xfs may assign to volumes
    #[arg(long, value_name = "[FIRST-LAST]", default_value = "[5000-10000]")]
    pub xfs_project_range: String,
}

impl VolumeFlags {
    /// Validates the flags. `has_xfs_isolator` is whether `--isolation` names `disk/xfs`.
    pub(super) fn enforcement(
        &self,
        has_xfs_isolator: bool,
    ) -> Result<VolumeEnforcement, ConfigError> {
        let projects = project_range(&self.xfs_project_range).ok_or_else(|| {
            let expected = "a range of ids above 0, such as [5000-10000]";
            invalid_flag("xfs-project-range", format!("'{}'", self.xfs_project_range), expected)
        })?;
        let invalid = |expected| {
            invalid_flag("volume-enforcement", format!("'{}'", self.volume_enforcement), expected)
        };
        match (self.volume_enforcement.as_str(), has_xfs_isolator) {
            ("none", false) => Ok(VolumeEnforcement::None),
            ("none", true) => Ok(VolumeEnforcement::Quota(projects)),
            ("image", false) => Ok(VolumeEnforcement::Image),
            ("image", true) => Err(invalid("none, because --isolation names disk/xfs")),
            _ => Err(invalid("none or image")),
        }
    }

    /// Returns the flags for `/flags`.
    pub(super) fn values(&self) -> [(String, String); 2] {
        [
            ("volume_enforcement".to_owned(), self.volume_enforcement.clone()),
            ("xfs_project_range".to_owned(), self.xfs_project_range.clone()),
        ]
    }
}

/// Parses `[FIRST-LAST]`. Project 0 holds all files without a project, and the largest id means
/// "invalid" to the kernel.
fn project_range(text: &str) -> Option<RangeInclusive<u32>> {
    let (first, last) = text.strip_prefix('[')?.strip_suffix(']')?.split_once('-')?;
    let (first, last) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
    (0 < first && first <= last && last < u32::MAX).then_some(first..=last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_select_one_mechanism() {
        let parse = |kind: &str, range: &str, is_xfs| {
            let flags =
                VolumeFlags { volume_enforcement: kind.into(), xfs_project_range: range.into() };
            flags.enforcement(is_xfs).map_err(|error| error.flag)
        };
        assert_eq!(parse("none", "[1-2]", false), Ok(VolumeEnforcement::None));
        assert_eq!(parse("image", "[1-2]", false), Ok(VolumeEnforcement::Image));
        assert_eq!(parse("none", "[7-9]", true), Ok(VolumeEnforcement::Quota(7..=9)));
        assert_eq!(parse("image", "[1-2]", true), Err("volume-enforcement"));
        assert_eq!(parse("xfs", "[1-2]", false), Err("volume-enforcement"));
        for range in ["", "1-2", "[0-2]", "[3-2]", "[1-2,4-5]", "[1-4294967295]"] {
            assert_eq!(parse("none", range, true), Err("xfs-project-range"), "{range}");
        }
    }
}
