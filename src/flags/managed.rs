//! The lines that `holdfast init` maintains in a config file. They are plain TOML, which earlier
//! releases read too:
//!
//! ```toml
//! # default: isolation = "auto"
//! isolation = "disk/du" # shared 5c0ffee1
//! ```
//!
//! The checksum covers the line, so an edit makes it the host's own. A generated line that has been
//! superseded stays as a comment, and returns when the setting is removed.

use std::fmt::Write as _;

use toml::Table;

use super::Process;
use crate::document;

const SHARED: &str = "shared";
const INHERITED: &str = "inherited";
const SUPERSEDED: &str = "# default: ";

/// A config file, split by who maintains each line.
pub(crate) struct ConfigFile<'a> {
    text: &'a str,
    /// The generated lines and the operator's.
    pub(crate) own: Table,
    /// The cluster's settings. They yield to the operator's lines.
    pub(crate) shared: Table,
    /// Edits that a new host has taken from others. They also yield to `shared`.
    pub(crate) inherited: Table,
}

impl<'a> ConfigFile<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, String> {
        let part = |wanted: Option<&str>| {
            // Blank lines keep the line numbers in errors right.
            let lines = text.lines().map(|line| if tag(line) == wanted { line } else { "" });
            document::toml(&lines.collect::<Vec<_>>().join("\n"))
        };
        let (shared, inherited) = (part(Some(SHARED))?, part(Some(INHERITED))?);
        Ok(Self { text, own: part(None)?, shared, inherited })
    }

    /// Returns the lines that no shared setting would supersede.
    pub(crate) fn edits(&self, process: Process, generated: &str) -> String {
        let shared = self.own.keys().map(|key| (process.canonical(key), true.into())).collect();
        let all = Self { text: self.text, own: self.own.clone(), shared, inherited: Table::new() };
        let text = all.render(process, generated);
        let is_edit = |line: &&str| tag(line).is_none() && self.text.lines().any(|it| it == *line);
        Vec::from_iter(text.lines().filter(is_edit)).join("\n")
    }

    /// Returns the text with the current `shared` and `inherited`, whose keys must be canonical.
    /// They supersede the lines that `generated` has too. The result has no key twice.
    pub(crate) fn render(&self, process: Process, generated: &str) -> String {
        let name = |line: &str| process.canonical(line.split('=').next().unwrap_or_default());
        let is_managed = |it: &str| self.shared.contains_key(it) || self.inherited.contains_key(it);
        let superseded = self.text.lines().filter_map(|line| line.strip_prefix(SUPERSEDED));
        let superseded: Vec<String> = superseded.map(name).collect();
        let is_generated = |line: &str| generated.lines().any(|it| it == line);
        let mut own: Vec<String> = self.own.keys().map(|key| process.canonical(key)).collect();
        let mut text = String::new();
        for line in self.text.lines().filter(|line| tag(line).is_none()) {
            let default = line.strip_prefix(SUPERSEDED).filter(|it| is_generated(it));
            let key = name(default.unwrap_or(line));
            // Beside its comment, a generated value is the operator's choice.
            if is_generated(line) && is_managed(&key) && !superseded.contains(&key) {
                own.retain(|it| *it != key);
                text.push_str(SUPERSEDED);
            }
            let restored = default.filter(|_| !is_managed(&key) && !own.contains(&key));
            let _ = writeln!(text, "{}", restored.unwrap_or(line));
        }
        for (tag, table) in [(SHARED, &self.shared), (INHERITED, &self.inherited)] {
            for (key, value) in table.iter().filter(|(key, _)| !own.contains(*key)) {
                // As JSON, a flag's value is TOML on one line.
                let setting = format!("{key} = {}", serde_json::json!(value));
                let _ = writeln!(text, "{setting} # {tag} {}", checksum(&setting));
            }
            own.extend(table.keys().cloned());
        }
        if sorted_lines(&text) == sorted_lines(self.text) { self.text.to_owned() } else { text }
    }
}

/// Returns the tag of a maintained line that nobody has edited.
fn tag(line: &str) -> Option<&str> {
    let (setting, comment) = line.rsplit_once('#')?;
    let (tag, sum) = comment.trim().split_once(' ')?;
    ([SHARED, INHERITED].contains(&tag) && sum == checksum(setting.trim())).then_some(tag)
}

fn checksum(setting: &str) -> String {
    let mut crc = flate2::Crc::new();
    crc.update(setting.as_bytes());
    format!("{:08x}", crc.sum())
}

fn sorted_lines(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::AGENT;

    const GENERATED: &str = "isolation = \"auto\"\nhostname = \"a\"\n";

    fn share(text: &str, settings: &str) -> String {
        let mut file = ConfigFile::parse(text).unwrap();
        file.shared = settings.parse().unwrap();
        file.render(AGENT, GENERATED)
    }

    #[test]
    fn a_shared_setting_supersedes_a_default_until_it_is_removed() {
        let settings = "isolation = ['disk/du']\nattributes = \"a:#\\nb:'\"";
        let text = share(GENERATED, settings);
        assert_eq!(document::toml(&text), document::toml(&format!("{settings}\nhostname = 'a'")));
        assert_eq!(share(&text, settings), text);
        assert_eq!(share(&text, ""), GENERATED);
    }

    #[test]
    fn an_edited_or_added_line_is_the_hosts_own() {
        let shared = share(GENERATED, "isolation = 'disk/du'");
        for mut text in [shared.replace("disk/du", "auto"), shared + "isolation = \"auto\"\n"] {
            for settings in ["isolation = 'a'", "isolation = 'auto'", "", "isolation = 'b'"] {
                text = share(&text, settings);
                assert_eq!(document::toml(&text), document::toml(GENERATED), "{text}");
            }
        }
        assert_eq!(share("GC_delay = '1h'\n", "gc-delay = '2h'"), "GC_delay = '1h'\n");
    }

    #[test]
    fn every_other_source_precedes_a_shared_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let argv = [format!("--config={}", file.path().display())];
        for (own, variable, expected) in
            [("", "OTHER", "1h"), ("gc-delay = '2h'", "OTHER", "2h"), ("", "MESOS_GC_DELAY", "3h")]
        {
            std::fs::write(file.path(), share("", "gc-delay = '1h'") + own).unwrap();
            let environment = [(variable.into(), "3h".into())].into();
            let (flags, ..) = AGENT.parse_with::<agent::Flags>(&argv, &environment).unwrap();
            assert_eq!(flags.gc_delay, expected);
        }
    }
}
