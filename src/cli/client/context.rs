//! Contexts: named sets of connection flags in the user's config file. A context applies if
//! `--context` names it, or if it is the current one and no master is given. The command line
//! overrides the context, which overrides the environment.

use std::path::PathBuf;

use clap::ArgMatches;
use clap::parser::ValueSource;
use client::ContextError;
pub(crate) use client::context::{CONTEXTS, CURRENT, FLAGS, File, folder, path};

use super::target::is_on_command_line;
use crate::exit::Failure;
use crate::flags::Origins;

/// Identity flags; they are all taken from the same source.
const IDENTITY: [&str; 3] = ["principal", "secret", "credential"];

pub(crate) fn usage(error: ContextError) -> Failure {
    Failure::Usage(error.to_string())
}

/// Returns the folder with the credentials and CAs that `context import` has copied.
pub(crate) fn imported_folder(config: &File) -> PathBuf {
    config.path.with_file_name("imported")
}

/// Returns the active context's flags as arguments, with their origins, omitting flags that are
/// already on the command line. Also returns its name, if the masters are its own.
pub(crate) fn flags(
    matches: &ArgMatches,
) -> Result<(Vec<String>, Origins, Option<String>), Failure> {
    let named = matches.get_one::<String>("context").filter(|name| !name.is_empty());
    let is_explicit = is_on_command_line(matches, "context");
    if matches.value_source("master") != Some(ValueSource::DefaultValue) && !is_explicit {
        return Ok(Default::default());
    }
    if named.is_none() && (is_explicit || path().is_err()) {
        return Ok(Default::default());
    }
    let file = File::read().map_err(usage)?;
    let current = format!("{}, key '{CURRENT}'", file.path.display());
    let (name, source) = match (named, file.current()) {
        (Some(name), _) => (name.as_str(), "--context"),
        (None, Some(name)) => (name, current.as_str()),
        (None, None) => return Ok(Default::default()),
    };
    let has_identity = IDENTITY.iter().any(|flag| is_on_command_line(matches, flag));
    let (mut args, mut origins) = (Vec::new(), Origins::default());
    for (flag, values) in file.context(name, source).map_err(usage)? {
        if is_on_command_line(matches, flag) || (has_identity && IDENTITY.contains(&flag)) {
            continue;
        }
        let origin = format!("{}, key '{CONTEXTS}.{name}.{flag}'", file.path.display());
        origins.add(flag, origin);
        args.extend(values.iter().map(|value| format!("--{flag}={value}")));
    }
    let has_masters = args.iter().any(|it| it.starts_with("--master="));
    Ok((args, origins, has_masters.then(|| name.to_owned())))
}

/// Says how to use the saved contexts, if neither a context nor `--master` has chosen the masters.
/// `matches` includes the arguments from [`flags`].
pub(crate) fn unused_hint(matches: &ArgMatches) -> Option<String> {
    let source = matches.value_source("master").filter(|it| *it != ValueSource::CommandLine)?;
    describe_unused(&File::read().ok()?, source)
}

/// `source` is that of the masters' addresses.
fn describe_unused(file: &File, source: ValueSource) -> Option<String> {
    let mut names = file.names();
    names.retain(|name| file.table[CONTEXTS][*name].get("master").is_some());
    let (subject, name) = match names.as_slice() {
        [] => return None,
        [name] => (format!("context '{name}' is"), *name),
        several => (format!("contexts '{}' are", several.join("', '")), "NAME"),
    };
    let advice = if source == ValueSource::EnvVariable {
        format!(", because HOLDFAST_MASTER is set; add --context {name}")
    } else {
        format!("; run: holdfast context use {name}")
    };
    Some(format!("the saved {subject} not in use{advice}"))
}

/// Returns all context names, for shell completion.
pub(crate) fn names() -> Vec<String> {
    let file = File::read();
    file.map_or_else(|_| Vec::new(), |file| file.names().into_iter().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\
current = 'test'

[context.production]
master = ['a:1', 'b:1']
tls_ca = '/etc/ca.pem'

[context.test]
master = 'c:1'
";

    fn file(text: &str) -> Result<File, ContextError> {
        File::parse("FILE".into(), text.to_owned())
    }

    #[test]
    fn contexts_are_flags() {
        let file = file(TEXT).unwrap();
        assert_eq!(file.current(), Some("test"));
        assert_eq!(file.names(), ["production", "test"]);
        let flags = file.context("production", "--context").unwrap();
        let masters = vec!["a:1".to_owned(), "b:1".to_owned()];
        assert_eq!(flags, [("master", masters), ("tls-ca", vec!["/etc/ca.pem".to_owned()])]);
    }

    #[test]
    fn unused_contexts_are_named() {
        let hint = |text| describe_unused(&file(text).unwrap(), ValueSource::DefaultValue);
        let expected = "the saved context 'x' is not in use; run: holdfast context use x";
        assert_eq!(hint("[context.x]\nmaster = 'a:1'").unwrap(), expected);
        assert!(hint(TEXT).unwrap().contains("contexts 'production', 'test' are not in use"));
        assert_eq!(["", "[context.x]\nprincipal = 'p'"].map(hint), [None, None]);
    }

    #[test]
    fn errors_name_file_and_key() {
        for (text, expected) in [
            ("current = ", "FILE: line 1 is not valid TOML"),
            ("current = 1", "FILE, key 'current'"),
            ("masters = 'a:1'", "FILE, key 'masters'"),
            ("[context.x]\nmastr = 'a:1'", "FILE, key 'context.x.mastr': expected one of master,"),
            ("[context.x]\nsecret = 's'", "FILE, key 'context.x.secret'"),
            ("[context.x]\nmaster = [1]", "FILE, key 'context.x.master'"),
            ("[context]\nx = 1", "FILE, key 'context.x': expected a table"),
            ("[context.y]", "--context: there is no context 'x'; FILE has y"),
        ] {
            let read = file(text).and_then(|file| file.context("x", "--context"));
            let line = read.unwrap_err().to_string();
            assert!(line.contains(expected), "{line}\n lacks {expected}");
        }
    }
}
