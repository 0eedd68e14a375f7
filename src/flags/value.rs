//! Converts the value of a flag, as it was written, to the form that the flag's parser expects.

use std::io::{self, ErrorKind};
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};

use clap::{Arg, ArgAction};
use edge::input;

/// Flags whose values are keywords, which may be in any letter case.
const KEYWORD_FLAGS: [&str; 5] =
    ["containerizers", "isolation", "reconfiguration-policy", "recover", "volume-enforcement"];
/// The longest wait for the file system of an optional directory.
const STAT_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns whether a flag is a boolean.
pub(crate) fn is_switch(argument: &Arg) -> bool {
    argument.is_require_equals_set() || !argument.get_action().takes_values()
}

/// Returns the placeholder that `--help` shows, such as `FILE` or `ROLE,…`.
fn placeholder(argument: &Arg) -> &str {
    argument.get_value_names().and_then(<[_]>::first).map_or("", |name| name.as_str())
}

/// Returns whether a value is the absolute path of a file that the process reads.
pub(super) fn names_file(argument: Option<&Arg>, written: &str) -> bool {
    let (text, placeholder) = (input::unquote(written), argument.map(placeholder));
    placeholder.is_some_and(|it| {
        text.starts_with("file:///") || (it.contains("FILE") && text.starts_with('/'))
    })
}

/// Converts a TOML list to the values of a flag. Returns `None` if the flag takes no list.
pub(super) fn from_list(argument: Option<&Arg>, items: Vec<String>) -> Option<Vec<String>> {
    // Without a value the flag would be unset, which is the opposite of an empty allowlist.
    if items.is_empty() && argument.is_some_and(|it| placeholder(it).starts_with("none|")) {
        return Some(vec!["none".to_owned()]);
    }
    let Some(argument) = argument.filter(|_| items.len() > 1) else { return Some(items) };
    let separator = match argument.get_long() {
        _ if matches!(argument.get_action(), ArgAction::Append) => return Some(items),
        Some("resources" | "agent-resources" | "attributes") => ";",
        Some("min-allocatable-resources") => "|",
        _ if placeholder(argument).contains(',') => ",",
        _ => return None,
    };
    Some(vec![items.join(separator)])
}

/// Removes whitespace and quotes around a value, and replaces `file://PATH` with the file's
/// contents, as Mesos does. A flag that takes a file reads it itself.
pub(super) fn clean(name: &str, argument: Option<&Arg>, written: &str) -> Result<String, String> {
    let placeholder = argument.map_or("", placeholder);
    let (takes_file, takes_directory) = (placeholder.contains("FILE"), placeholder == "DIR");
    // Quotes are valid in a role, and checkpointed resources may have that role.
    let text = if name == "default-role" { input::trim(written) } else { input::unquote(written) };
    // An earlier start may have created a directory under the literal name.
    let is_ambiguous = text != written || text.starts_with("file://");
    if takes_directory && is_ambiguous && is_directory(name, written).unwrap_or(false) {
        return Ok(written.to_owned());
    }
    let text = match text.strip_prefix("file://") {
        Some(path) if name == "external-log-file" => path.to_owned(),
        Some(path) if takes_directory && is_directory(name, path).unwrap_or(true) => {
            path.to_owned()
        }
        Some(path) if !takes_file => {
            let contents = input::read_file(path).map_err(|it| format!("--{name} {text}: {it}"))?;
            input::unquote(&input::lines(&contents).collect::<Vec<_>>().join("\n")).to_owned()
        }
        _ => text.to_owned(),
    };
    Ok(if KEYWORD_FLAGS.contains(&name) { text.to_ascii_lowercase() } else { text })
}

/// Returns whether a flag's path is a directory. Fails if its mount is dead or hangs.
fn is_directory(flag: &str, path: &str) -> io::Result<bool> {
    let (path, (sender, result)) = (path.to_owned(), mpsc::channel());
    thread::Builder::new().spawn(move || drop(sender.send(fs::metadata(path))))?;
    // A guess could start the process on other data.
    let limit = if flag == "work-dir" { Duration::MAX } else { STAT_TIMEOUT };
    match result.recv_timeout(limit).map_err(io::Error::other)? {
        Err(it) if matches!(it.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {
            Ok(false)
        }
        found => Ok(found?.is_dir()),
    }
}

/// Returns the argument for clap, or `None` for a flag that is off unless it is present.
pub(super) fn to_word(argument: &Arg, value: &str) -> Option<String> {
    let name = argument.get_long()?;
    match input::boolean(value).filter(|_| is_switch(argument)) {
        Some(is_on) if argument.is_require_equals_set() => Some(format!("--{name}={is_on}")),
        Some(is_on) => is_on.then(|| format!("--{name}")),
        None => Some(format!("--{name}={value}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_need_not_be_usable() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name| format!("{}/{name}", folder.path().display());
        let argument = Arg::new("dir").value_name("DIR");
        let clean = |written: String| clean("snapshot-dir", Some(&argument), &written).ok();
        fs::create_dir(path("literal ")).unwrap();
        fs::write(path("file"), "/elsewhere").unwrap();
        // Like a dead mount, this exists and fails every `stat`.
        std::os::unix::fs::symlink("dead", path("dead")).unwrap();
        assert_eq!(clean(path("literal ")), Some(path("literal ")));
        assert_eq!(clean(path("dead/x ")), Some(path("dead/x")));
        assert_eq!(clean(format!("file://{}", path("dead"))), Some(path("dead")));
        assert_eq!(clean(format!("file://{}", path("file"))).unwrap(), "/elsewhere");
        assert_eq!(clean(format!("file://{}", path("missing"))), None);
    }
}
