//! Reads the keys that describe an instance's processes and their inputs.

use std::collections::{BTreeMap, BTreeSet};

use edge::input::closest;
use master_leader::state::services::definition::{
    Content, File, ITEMS_MAX, Limits, Process, Program, Stop,
};

use super::fields::{Field, Fields};
use super::read::{self, Names};
use super::{InvalidFile, quote, units};

/// Maximum number of entries of `args`, and of a `command` that is a list.
const WORDS_MAX: usize = 1024;
/// Maximum number of init steps, and of sidecars.
const PROCESSES_MAX: usize = 8;

const STRING: &str = "a string (\"\" for an empty one)";

const SIGNALS: &str = "HUP INT QUIT ABRT KILL USR1 USR2 ALRM TERM WINCH PWR";
const CAPABILITIES: &str = "AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND CHOWN DAC_OVERRIDE \
    DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN \
    MAC_OVERRIDE MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST NET_RAW SETFCAP SETGID SETPCAP \
    SETUID SYSLOG SYS_ADMIN SYS_BOOT SYS_CHROOT SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE \
    SYS_RAWIO SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG WAKE_ALARM";
const BYTE_LIMITS: &[&str] =
    &["as", "core", "data", "fsize", "memlock", "msgqueue", "rss", "stack"];
const OTHER_LIMITS: &[&str] =
    &["cpu", "locks", "nice", "nofile", "nproc", "rtprio", "rttime", "sigpending"];

pub(super) fn program(field: Field<'_>) -> Result<Program, InvalidFile> {
    if !field.is_list() {
        return Ok(Program::Shell(field.text("a shell command, or a list")?.to_owned()));
    }
    let words = words(field)?;
    if words.first().is_none_or(|it| it.plain() == Some("")) {
        return Err(field.error("must start with an executable, as in [./server, --fast]"));
    }
    Ok(Program::Exec(words))
}

pub(super) fn words(field: Field<'_>) -> Result<Vec<Content>, InvalidFile> {
    let word = |item: Field<'_>| match content(item)? {
        Content::Secret { .. } => Err(item
            .error("other users of a machine can read arguments; pass a secret in env or files")),
        word => Ok(word),
    };
    field.list("[--port, \"80\"]", WORDS_MAX)?.into_iter().map(word).collect()
}

fn content(field: Field<'_>) -> Result<Content, InvalidFile> {
    if !field.is_map() {
        return Ok(Content::Plain(field.raw_text(STRING)?.to_owned()));
    }
    let source = source(field.fields("{secret: NAME}", &["secret", "template"])?)?;
    source.ok_or_else(|| field.error("needs exactly one of secret and template"))
}

/// Returns `None` unless the mapping has exactly one source of text.
fn source(fields: Fields<'_>) -> Result<Option<Content>, InvalidFile> {
    Ok(Some(match ["content", "template", "secret"].map(|key| fields.get(key)) {
        [Some(it), None, None] => Content::Plain(it.raw_text(STRING)?.to_owned()),
        [None, Some(it), None] => Content::Template { template: it.raw_text(STRING)?.to_owned() },
        [None, None, Some(it)] => Content::Secret { secret: secret_name(it)? },
        _ => return Ok(None),
    }))
}

pub(super) fn secret_name(field: Field<'_>) -> Result<String, InvalidFile> {
    read::word(field, "the name of a secret")
}

pub(super) fn environment(field: Field<'_>) -> Result<BTreeMap<String, Content>, InvalidFile> {
    let variable = |entry: Field<'_>| {
        let key = entry.key;
        if key.is_empty() || key.contains(|c: char| c == '=' || c.is_whitespace() || c == '\0') {
            return Err(entry.error("is not a variable name; write `NAME: value`"));
        }
        Ok((key.to_owned(), content(entry)?))
    };
    field.entries("{NAME: value}")?.into_iter().map(variable).collect()
}

pub(super) fn files(field: Field<'_>) -> Result<Vec<File>, InvalidFile> {
    let example = "{path: app.conf, content: TEXT}";
    let mut files: Vec<File> = Vec::new();
    for item in field.list(&format!("[{example}]"), ITEMS_MAX)? {
        let item = Field { key: "a file", ..item };
        let fields = item.fields(example, &["path", "content", "template", "secret", "mode"])?;
        let path = fields.required("path", "app.conf", |it| it.parse("a path", file_path))?;
        if let Some(other) = files.iter().find(|it| read::overlap(&it.path, &path)) {
            let (path, other) = (quote(&path), quote(&other.path));
            return Err(item.error(format!("{path} overlaps the file {other}; change one path")));
        }
        let content = source(fields)?
            .ok_or_else(|| item.error("needs exactly one of content, template and secret"))?;
        files.push(File { path, content, mode: fields.optional("mode", mode)? });
    }
    Ok(files)
}

fn file_path(text: &str) -> Result<String, String> {
    let problem = match read::normal_path(text) {
        None if text.contains("..") => "leaves the sandbox; write a path without '..'",
        Some(path) if ["stdout", "stderr"].iter().any(|log| read::overlap(log, &path)) => {
            "is the instance's log; choose another path"
        }
        Some(path) if !text.ends_with('/') => return Ok(path),
        Some(_) | None => "must name a file, such as app.conf",
    };
    Err(format!("{} {problem}", quote(text)))
}

fn mode(field: Field<'_>) -> Result<u32, InvalidFile> {
    let expected = "octal permissions such as 0600";
    let text = field.text(expected)?;
    let mode = u32::from_str_radix(text.strip_prefix("0o").unwrap_or(text), 8).ok();
    mode.filter(|mode| *mode <= 0o777).ok_or_else(|| field.mismatch(expected))
}

/// Reads `init` or `sidecars`.
pub(super) fn list(field: Field<'_>, names: &mut Names) -> Result<Vec<Process>, InvalidFile> {
    let keys = ["name", "command", "args", "image", "env", "user", "resources"];
    let (key, prefix, keys) = match field.key {
        "init" => ("an init step", "init", &keys[..keys.len() - 1]),
        _ => ("a sidecar", "sidecar", &keys[..]),
    };
    let mut all = Vec::new();
    for item in field.list("[{command: ./prepare}]", PROCESSES_MAX)? {
        let item = Field { key, ..item };
        let fields = item.fields("{command: ./prepare}", keys)?;
        let name = fields.or("name", format!("{prefix}-{}", all.len()), read::name)?;
        all.push(Process {
            name: names.insert(name, item, "process")?,
            command: fields.optional("command", program)?,
            args: fields.or_default("args", words)?,
            image: fields.optional("image", read::image)?,
            env: fields.or_default("env", environment)?,
            user: fields.optional("user", read::user)?,
            resources: fields.or_default("resources", read::amounts)?,
        });
    }
    Ok(all)
}

/// Reads one of the `known` names, in any case and with or without its prefix.
fn constant(field: Field<'_>, prefix: &str, known: &str) -> Result<String, InvalidFile> {
    let known: Vec<&str> = known.split(' ').collect();
    field.parse("a name", |text| {
        let upper = text.to_ascii_uppercase();
        let name = upper.strip_prefix(prefix).unwrap_or(&upper);
        match closest(name, &known) {
            _ if known.contains(&name) => Ok(name.to_owned()),
            Some(meant) => {
                Err(format!("{} is unknown; did you mean {prefix}{meant}?", quote(text)))
            }
            None => Err(format!("{} is not one of {}", quote(text), known.join(", "))),
        }
    })
}

pub(super) fn stop(field: Field<'_>) -> Result<Stop, InvalidFile> {
    let fields = field.fields("{signal: SIGINT}", &["signal", "command"])?;
    let signal = fields.optional("signal", |it| constant(it, "SIG", SIGNALS))?;
    let command = fields.optional("command", read::command)?;
    Ok(Stop { signal: signal.map(|name| format!("SIG{name}")), command })
}

pub(super) fn capabilities(field: Field<'_>) -> Result<Vec<String>, InvalidFile> {
    let items = field.list("[IPC_LOCK]", 2 * ITEMS_MAX)?.into_iter();
    let names: Result<BTreeSet<_>, _> =
        items.map(|it| constant(it, "CAP_", CAPABILITIES)).collect();
    Ok(names?.into_iter().collect())
}

pub(super) fn limits(field: Field<'_>) -> Result<Limits, InvalidFile> {
    let fields =
        field.fields("{nofile: 65536}", &[BYTE_LIMITS, OTHER_LIMITS, &["shm"]].concat())?;
    let mut rlimits = BTreeMap::new();
    for entry in BYTE_LIMITS.iter().chain(OTHER_LIMITS).filter_map(|key| fields.get(key)) {
        let expected = "a whole number or unlimited";
        let text = entry.text(expected)?;
        let limit = match text.parse::<u64>() {
            Ok(number) => Some(number),
            Err(_) if ["unlimited", "infinity", "-1"].contains(&text) => None,
            Err(_) if BYTE_LIMITS.contains(&entry.key) && text.ends_with(char::is_alphabetic) => {
                Some(entry.parse("a size", units::bytes)?)
            }
            Err(_) => return Err(entry.mismatch(expected)),
        };
        rlimits.insert(entry.key.to_owned(), limit);
    }
    Ok(Limits { rlimits, shm: fields.optional("shm", read::size)? })
}
