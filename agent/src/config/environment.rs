//! Builds the base environment of tasks from a few inherited variables and
//! `--executor-environment-variables`.
//!
//! A container image's variables, the `MESOS_*` variables and the task's own override this base, in
//! that order. The tasks of a group also get `MESOS_CONTAINER_IP`, which is the agent's advertised
//! address or, if that is a name, `LIBPROCESS_IP`.

use std::collections::BTreeMap;
use std::ffi::OsString;

use super::{ConfigError, invalid_flag};

const FLAG: &str = "executor-environment-variables";
/// Mesos' default `PATH`, used if the agent has none.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Inherited variables that programs on libmesos need.
const DRIVER_VARIABLES: [&str; 2] = ["LIBPROCESS_IP", "MESOS_NATIVE_JAVA_LIBRARY"];

/// Combines the flag with the search path, locale and time zone among the agent's variables.
pub(super) fn task_environment(
    flag: Option<&str>,
    inherited: impl Iterator<Item = (OsString, OsString)>,
) -> Result<BTreeMap<String, String>, ConfigError> {
    let inherited =
        inherited.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let mut all = BTreeMap::from([("PATH".to_owned(), DEFAULT_PATH.to_owned())]);
    all.extend(inherited.filter(|(name, _)| {
        matches!(name.as_str(), "PATH" | "LANG" | "LANGUAGE" | "TZ")
            || name.starts_with("LC_")
            || DRIVER_VARIABLES.contains(&name.as_str())
    }));
    if let Some(flag) = flag.filter(|flag| !flag.is_empty()) {
        all.extend(parse(flag)?);
    }
    Ok(all)
}

/// Returns the value for `/flags`. Inline JSON is hidden because it may contain secrets.
pub(super) fn redacted(flag: &str) -> String {
    if flag.trim_start().starts_with('{') { "(inline JSON)".to_owned() } else { flag.to_owned() }
}

/// Parses the flag. Errors never quote a value.
fn parse(flag: &str) -> Result<BTreeMap<String, String>, ConfigError> {
    let fail = |reason: String| {
        let expected = r#"a JSON object of strings such as {"NAME":"value"}, or a file of it"#;
        invalid_flag(FLAG, format!("{}: {reason}", redacted(flag)), expected)
    };
    let text = edge::flag_value::content(flag).map_err(|error| fail(error.to_string()))?;
    let variables: BTreeMap<String, String> = serde_json::from_str(&text)
        .map_err(|error| fail(format!("line {} column {}", error.line(), error.column())))?;
    for (name, value) in &variables {
        if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
            return Err(fail(format!("variable {name:?} cannot be set")));
        }
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_path_locale_and_time_zone_are_inherited() {
        let inherited = ["HOME", "AWS_SECRET_ACCESS_KEY", "LANG", "LC_TIME", "TZ", "MESOS_X"];
        let inherited = inherited.map(|name| (name.into(), "own".into()));
        let all = task_environment(Some(r#"{"TZ":"UTC","A":"b"}"#), inherited.into_iter()).unwrap();
        let all: Vec<String> = all.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let path = format!("PATH={DEFAULT_PATH}");
        assert_eq!(all, ["A=b", "LANG=own", "LC_TIME=own", &path, "TZ=UTC"]);
    }

    #[test]
    fn invalid_flag_error_hides_values() {
        for flag in [r#"{"A":31337}"#, r#"{"A=B":"31337"}"#, r#"{"A":"31337"#, "/nowhere"] {
            let error = parse(flag).unwrap_err();
            assert_eq!(error.flag, FLAG);
            assert!(!error.to_string().contains("31337"), "{error}");
        }
    }
}
