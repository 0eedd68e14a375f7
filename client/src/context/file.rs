//! Finds and parses the user's config file. Errors name the file and the key.

use std::io::ErrorKind;
use std::path::PathBuf;

use forms::text::{line_at, read_file};
use toml::{Table, Value};

use crate::error::ContextError;

/// Flags that a context may store. Secrets belong in a credential file.
pub const FLAGS: [&str; 6] = ["master", "principal", "credential", "tls-ca", "tls-cert", "tls-key"];
/// The TOML table that holds the contexts.
pub const CONTEXTS: &str = "context";
/// The TOML key that names the current context.
pub const CURRENT: &str = "current";

/// The user's config file.
#[derive(Debug)]
#[non_exhaustive]
pub struct File {
    /// Its location.
    pub path: PathBuf,
    /// Its content, with the comments.
    pub text: String,
    /// The parsed content.
    pub table: Table,
}

impl File {
    /// Reads the file; a missing file counts as empty.
    pub fn read() -> Result<Self, ContextError> {
        let path = path()?;
        let text = match read_file(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            Err(error) => return Err(ContextError(format!("{}: {error}", path.display()))),
        };
        Self::parse(path, text)
    }

    /// Parses the text of a file. Each context is checked only when it is used.
    pub fn parse(path: PathBuf, text: String) -> Result<Self, ContextError> {
        let location = path.display();
        let table = text.parse::<Table>().map_err(|error| {
            let line = line_at(text.as_bytes(), error.span().map_or(0, |span| span.start));
            ContextError(format!("{location}: line {line} is not valid TOML: {}", error.message()))
        })?;
        let invalid = |key: &str, expected: &str| {
            Err(ContextError(format!("{location}, key '{key}': expected {expected}")))
        };
        for (key, value) in &table {
            match (key.as_str(), value) {
                (CURRENT, Value::String(_)) | (CONTEXTS, Value::Table(_)) => {}
                (CURRENT, _) => return invalid(CURRENT, "the name of a context"),
                (CONTEXTS, _) => return invalid(CONTEXTS, "tables, as in [context.production]"),
                (unknown, _) => return invalid(unknown, "'current' or [context.NAME]"),
            }
        }
        Ok(Self { path, text, table })
    }

    /// Returns the name of the current context.
    #[must_use]
    pub fn current(&self) -> Option<&str> {
        self.table.get(CURRENT).and_then(Value::as_str)
    }

    /// Returns the names of all contexts.
    #[must_use]
    pub fn names(&self) -> Vec<&str> {
        let contexts = self.table.get(CONTEXTS).and_then(Value::as_table);
        contexts.into_iter().flat_map(Table::keys).map(String::as_str).collect()
    }

    /// Returns a context's flags and values. `origin` names the source of `name` in errors.
    pub fn context(
        &self,
        name: &str,
        origin: &str,
    ) -> Result<Vec<(&'static str, Vec<String>)>, ContextError> {
        let location = self.path.display();
        let context = self.table.get(CONTEXTS).and_then(|contexts| contexts.get(name));
        let context = context.ok_or_else(|| {
            let known = match self.names().as_slice() {
                [] => "none".to_owned(),
                names => names.join(", "),
            };
            ContextError(format!("{origin}: there is no context '{name}'; {location} has {known}"))
        })?;
        let invalid = |key: &str, expected: &str| {
            ContextError(format!("{location}, key '{CONTEXTS}.{name}{key}': expected {expected}"))
        };
        let context = context.as_table().ok_or_else(|| invalid("", "a table"))?;
        let flags = context.iter().map(|(key, value)| {
            let flag = FLAGS.into_iter().find(|flag| *flag == key.replace('_', "-"));
            let key = format!(".{key}");
            let flag =
                flag.ok_or_else(|| invalid(&key, &format!("one of {}", FLAGS.join(", "))))?;
            let values =
                texts(value).ok_or_else(|| invalid(&key, "a string or a list of strings"))?;
            Ok((flag, values))
        });
        flags.collect()
    }
}

/// Returns the path of the config file, which may not exist.
pub fn path() -> Result<PathBuf, ContextError> {
    let folder = folder("XDG_CONFIG_HOME", ".config").ok_or_else(|| {
        ContextError("contexts need a home directory: set HOME or XDG_CONFIG_HOME".to_owned())
    })?;
    Ok(folder.join("config.toml"))
}

/// Returns our folder in the XDG directory that `variable` names, or else in `~/{default}`.
#[must_use]
pub fn folder(variable: &str, default: &str) -> Option<PathBuf> {
    // The XDG specification says to ignore a relative path.
    let given = std::env::var_os(variable).map(PathBuf::from).filter(|it| it.is_absolute());
    Some(given.or_else(|| Some(std::env::home_dir()?.join(default)))?.join("holdfast"))
}

fn texts(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::String(text) => Some(vec![text.clone()]),
        Value::Array(list) => list.iter().map(|item| item.as_str().map(str::to_owned)).collect(),
        Value::Datetime(_) | Value::Table(_) => None,
        scalar => Some(vec![scalar.to_string()]),
    }
}
