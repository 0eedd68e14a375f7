//! The version and build time that masters and agents report.

use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use proto::mesos::v1::VersionInfo;
use serde::Serialize;

/// The Mesos version that Holdfast is compatible with. Clients split it at dots and expect
/// integers.
pub const MESOS_VERSION: &str = "1.11.0";
/// The version of this program.
pub const HOLDFAST_VERSION: &str = env!("CARGO_PKG_VERSION");

/// A release of Holdfast, ordered by age.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release([u16; 3]);

impl Release {
    /// Returns the release of this program.
    #[must_use]
    pub fn own() -> Self {
        Self::of(HOLDFAST_VERSION).expect("Cargo requires a semantic version")
    }

    /// Reads the three numbers at the start of a text, such as a package's `0.7.0-1`.
    #[must_use]
    pub fn of(text: &str) -> Option<Self> {
        let numbers = text.split(|it: char| !it.is_ascii_digit() && it != '.').next()?;
        let parts: Option<Vec<u16>> = numbers.split('.').map(|it| it.parse().ok()).collect();
        parts?.try_into().ok().map(Self)
    }
}

impl std::str::FromStr for Release {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::of(text).ok_or("expected three numbers, such as 0.7.0")
    }
}

impl std::fmt::Display for Release {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

/// The body of `/version`, whose fields `/state` includes too.
#[derive(Debug, Clone, Serialize)]
pub struct Version {
    /// [`MESOS_VERSION`].
    pub version: &'static str,
    /// [`HOLDFAST_VERSION`].
    pub holdfast_version: &'static str,
    /// The build time as `YYYY-MM-DD HH:MM:SS` in UTC.
    pub build_date: String,
    /// The build time in seconds since the Unix epoch.
    pub build_time: f64,
    /// The user who built the program.
    pub build_user: &'static str,
}

/// The executable's modification time. Read once, since the file may be replaced while it runs.
static BUILT_AT: LazyLock<Timestamp> = LazyLock::new(|| {
    let modified = std::env::current_exe().and_then(|path| path.metadata()?.modified());
    let at = modified.unwrap_or_else(|_| SystemTime::now());
    Timestamp::try_from(at.max(UNIX_EPOCH)).unwrap_or_default()
});

/// Returns the version info. The build time is that of the executable file, so builds need not
/// embed a timestamp.
#[must_use]
pub fn version() -> Version {
    Version {
        version: MESOS_VERSION,
        holdfast_version: HOLDFAST_VERSION,
        build_date: format_date(*BUILT_AT),
        build_time: BUILT_AT.as_second() as f64,
        build_user: option_env!("USER").unwrap_or("unknown"),
    }
}

/// Returns [`version`] as a message of the v1 API.
#[must_use]
pub fn version_info() -> VersionInfo {
    let version = version();
    VersionInfo {
        version: version.version.to_owned(),
        build_date: Some(version.build_date),
        build_time: Some(version.build_time),
        build_user: Some(version.build_user.to_owned()),
        holdfast_version: Some(version.holdfast_version.to_owned()),
        ..VersionInfo::default()
    }
}

fn format_date(at: Timestamp) -> String {
    at.strftime("%Y-%m-%d %H:%M:%S").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_in_utc() {
        assert_eq!(format_date(Timestamp::UNIX_EPOCH), "1970-01-01 00:00:00");
        assert_eq!(
            format_date(Timestamp::from_second(1_606_232_317).unwrap()),
            "2020-11-24 15:38:37"
        );
    }

    #[test]
    fn releases_compare_by_their_numbers() {
        let all = ["0.6.0 or earlier", "0.6.1-1", "0.10.0", "1.0.0+b1"].map(Release::of);
        assert!(all[0].is_some() && all.is_sorted_by(|one, next| one < next));
        assert_eq!(["", "0.7", "v0.7.0", "0.7.0.1"].map(Release::of), [None; 4]);
    }

    #[test]
    fn mesos_version_is_integers_between_dots() {
        assert!(MESOS_VERSION.split('.').all(|part| part.parse::<u32>().is_ok()));
    }
}
