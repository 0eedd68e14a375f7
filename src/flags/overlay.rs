//! Checks the changes of `holdfast settings`. The leader runs this code, because only the binary
//! has the parsers of both masters and agents.

use agent_protocol::settings::Overlay;
use edge::input;
use master::config::{FlagParser, InitFiles};
use master::state::cluster::settings::SharedFlags;
use toml::{Table, Value};

use super::shared::{self, Kind, definition, is_among, is_per_host};
use super::{ConfigFile, to_arg_values};
use crate::document;

pub(crate) const FLAG_PARSER: FlagParser = FlagParser { list, check };

/// Flags that take either JSON with secrets or the path of a file.
const SECRET_JSON: &str = "docker-config executor-environment-variables";
const NAME_BYTES_MAX: usize = 64;

fn has_secret(name: &str, value: &str) -> bool {
    let is_path = edge::flag_value::path(value).starts_with('/');
    is_among(SECRET_JSON, name) && !is_path || name == "docker-registry" && value.contains('@')
}

/// Returns a flag's value for lists and reports.
pub(super) fn shown(name: &str, value: &Value) -> String {
    let text = to_arg_values(value).unwrap_or_default().join(",");
    if has_secret(name, &text) { "(hidden)".to_owned() } else { text }
}

pub(super) fn apply(table: &mut Table, overlay: &Overlay) {
    for (name, value) in overlay {
        match value {
            Some(value) => table.insert(name.clone(), value.as_str().into()),
            None => table.remove(name),
        };
    }
}

fn initial(kind: Kind, files: &InitFiles) -> Result<Table, String> {
    let table = match kind {
        Kind::Master => ConfigFile::parse(&files.master).map(|it| it.shared),
        Kind::Agent => document::toml(&files.agent),
    };
    let table = table.map_err(|it| format!("the leader's file with the {kind}s' flags: {it}"))?;
    Ok(table.into_iter().map(|(key, value)| (kind.process().canonical(&key), value)).collect())
}

fn list(files: &InitFiles) -> Result<SharedFlags, String> {
    let of = |kind| -> Result<Overlay, String> {
        Ok(initial(kind, files)?
            .iter()
            .map(|(name, it)| (name.clone(), Some(shown(name, it))))
            .collect())
    };
    Ok(SharedFlags { master: of(Kind::Master)?, agent: of(Kind::Agent)? })
}

fn check(
    files: &InitFiles,
    current: &SharedFlags,
    change: SharedFlags,
) -> Result<SharedFlags, String> {
    let of = |kind, current, change: Overlay| -> Result<Overlay, String> {
        let change = canonical(kind, change)?;
        if !change.is_empty() {
            change.iter().try_for_each(|(name, it)| check_flag(kind, name, it.as_deref()))?;
            let mut table = initial(kind, files)?;
            apply(&mut table, current);
            apply(&mut table, &change);
            shared::check(kind, table)?;
        }
        Ok(change)
    };
    let master = of(Kind::Master, &current.master, change.master)?;
    Ok(SharedFlags { master, agent: of(Kind::Agent, &current.agent, change.agent)? })
}

fn canonical(
    kind: Kind,
    flags: impl IntoIterator<Item = (String, Option<String>)>,
) -> Result<Overlay, String> {
    let mut all = Overlay::new();
    for (written, value) in flags {
        let name = kind.process().canonical(&written);
        // Anything else may be a misplaced value, which an error must not quote.
        if name.len() > NAME_BYTES_MAX
            || name.contains(|it: char| !it.is_alphanumeric() && it != '-')
        {
            return Err(format!("{kind}: expected the name of a flag, such as 'logging-level'"));
        }
        let value = value.map(|it| input::trim(&it).to_owned());
        if all.insert(name.clone(), value.clone()).is_some_and(|other| other != value) {
            return Err(format!("{kind}: '{name}' is given twice; a list takes commas"));
        }
    }
    Ok(all)
}

fn check_flag(kind: Kind, name: &str, value: Option<&str>) -> Result<(), String> {
    let (command, refuse) = (definition(kind), |rule| Err(format!("{kind}: '{name}' {rule}")));
    // A repeated removal succeeds, but a misspelled one must not.
    kind.process()
        .portable_arguments(&command, Table::from_iter([(name.to_owned(), "".into())]))?;
    let Some(value) = value.map(input::unquote) else {
        let is_own = is_per_host(name, &"0.0.0.0".into());
        return if is_own { refuse("belongs to one host; edit its file") } else { Ok(()) };
    };
    let argument = command.get_arguments().find(|it| it.get_long() == Some(name));
    let takes_file =
        argument.and_then(|it| it.get_value_names()?.first()).is_some_and(|it| it.contains("FILE"));
    let is_path = value.starts_with("file://") || takes_file && !value.starts_with(['{', '*']);
    if is_per_host(name, &value.into()) {
        // The check of all flags names the remedy.
        Ok(())
    } else if has_secret(name, value) {
        refuse(
            "may hold a secret, which the masters' log must not; put that in a file on each \
                host, and give its absolute path",
        )
    } else if is_path && !edge::flag_value::path(value).starts_with('/') {
        refuse("needs an absolute path")
    } else if value.contains(|it: char| it.is_control() && !it.is_whitespace()) {
        refuse("has a control character")
    } else if name == "authenticate-http" && input::boolean(value) == Some(false) {
        refuse("must stay on, because nobody could change the settings again")
    } else {
        Ok(())
    }
}

/// Parses the `--master-flag` and `--agent-flag` of `settings set`.
pub(crate) fn parse_flags(master: &[String], agent: &[String]) -> Result<SharedFlags, String> {
    let of = |kind, flags: &[String]| {
        let command = definition(kind);
        let parse =
            |it: &String| shared::parse_flag(kind, &command, it).map(|it| (it.0, Some(it.1)));
        canonical(kind, flags.iter().map(parse).collect::<Result<Vec<_>, _>>()?)
    };
    Ok(SharedFlags { master: of(Kind::Master, master)?, agent: of(Kind::Agent, agent)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_setting_is_refused_by_name() {
        let files = InitFiles { master: String::new(), agent: String::new() };
        let current =
            parse_flags(&["snapshot-dir=/s".into(), "snapshot_keep=3".into()], &[]).unwrap();
        for (flag, expected) in [
            ("agent GC_delay=2days", ""),
            ("agent docker-config=/only/on/the/hosts.json", ""),
            ("agent gc-delay", ""),
            ("master snapshot-interval=1hrs", ""),
            ("master snapshot-dir", "--snapshot-dir"),
            ("master election-timeout=1ms", "at least twice"),
            ("master authenticate-http=no", "must stay on"),
            ("master join=a:hunter2@b:1", "'join' belongs to one host"),
            ("master listen", "'listen' belongs to one host"),
            ("master whitelist=etc/hosts", "absolute"),
            ("agent gc-delay=file://etc/hosts", "absolute"),
            ("agent gc-delay=soon", "gc-delay"),
            ("agent gc-dely", "did you mean 'gc-delay'"),
            ("agent docker-config={\"auths\":\"hunter2\"}", "'docker-config' may hold a secret"),
            ("agent docker-registry=https://a:hunter2@b", "may hold a secret"),
            ("agent docker-config:{hunter2}", "the name of a flag"),
        ] {
            let (kind, flag) = flag.split_once(' ').unwrap();
            let (mut parts, mut change) =
                (flag.splitn(2, '=').map(String::from), SharedFlags::default());
            let flags = if kind == "master" { &mut change.master } else { &mut change.agent };
            flags.insert(parts.next().unwrap(), parts.next());
            let error = check(&files, &current, change).err().unwrap_or_default();
            assert_eq!(error.is_empty(), expected.is_empty(), "{flag}: {error}");
            assert!(error.contains(expected) && !error.contains("hunter2"), "{flag}: {error}");
        }
    }
}
