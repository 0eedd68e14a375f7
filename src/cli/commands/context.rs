//! `holdfast context list|show|use|set|update|import|remove|prometheus|timers`. Edits keep the
//! file's comments and layout.
//!
//! An import writes an embedded `secret` or `tls-ca-data` to a private file in `imported/`. It does
//! the same with the credential and the CA from the directory of `init` for a self-managed cluster,
//! so that directory can be deleted. A repeated import of the same file keeps the masters, the CAs
//! and the secret that the context has had since; to start afresh, the user removes the context
//! first.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{ArgMatches, Subcommand};
use edge::auth::secret_digest;
use serde_json::{Map, Value, json};
use tls::join::Authorities;
use toml_edit::{Array, DocumentMut, Item, Table, value};

use super::init::prometheus::Export;
use super::timers;
use crate::cli::client::Client;
use crate::cli::client::context::{CONTEXTS, CURRENT, FLAGS, File, imported_folder, usage};
use crate::cli::client::learned;
pub(super) use crate::cli::client::store::store;
use crate::cli::client::target::{id, is_on_command_line};
use crate::cli::listing::Listing;
use crate::cli::output::{Output, print, print_data, print_line, table, text};
use crate::exit::Failure;

/// The keys with which a context for `import` holds its secret and its CA's certificate.
pub(super) const SECRET: &str = "secret";
pub(super) const CA_DATA: &str = "tls-ca-data";

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the contexts
    #[command(after_help = "Example: holdfast context list")]
    List,
    /// Show the flags saved in a context
    #[command(after_help = "Example: holdfast context show production")]
    Show {
        /// Context name [default: the current context]
        name: Option<String>,
    },
    /// Make a context the default for later commands
    #[command(after_help = "Example: holdfast context use production")]
    Use {
        /// Context name
        name: String,
    },
    /// Save this command line's --master, identity and TLS flags under a name
    #[command(after_help = "Example: holdfast context set production --master 10.0.0.1:5050 \
                            --tls-ca ca.pem")]
    Set {
        /// Context name
        name: String,
    },
    /// Change a context's --master, identity or TLS flags, and keep its other flags
    #[command(after_help = "Example: holdfast context update --master 10.1.0.1:5050,10.1.0.2:5050")]
    Update {
        /// Context name [default: that of --context, or the current context]
        name: Option<String>,
    },
    /// Write or update Prometheus' jobs, alert rules and CA from the running cluster
    #[command(after_help = "Example: holdfast context prometheus --out prometheus")]
    Prometheus(Export),
    /// List the package's timers, with their last success and the repair for those behind
    #[command(after_help = "Example: holdfast context timers")]
    Timers,
    /// Save the contexts in a file, replacing those with the same names
    #[command(after_help = "Example: holdfast context import production/clients/context.toml")]
    Import {
        /// File with contexts, as written by `holdfast init` or `holdfast principal create`
        #[arg(value_name = "FILE")]
        path: PathBuf,
    },
    /// Delete a context; the cluster is not affected
    #[command(after_help = "Example: holdfast context remove production")]
    Remove {
        /// Context name
        name: String,
    },
}

/// Runs the subcommand.
pub(crate) async fn run(
    client: &mut Client,
    output: Output,
    command: Command,
    matches: &ArgMatches,
) -> Result<(), Failure> {
    let file = File::read().map_err(usage)?;
    match command {
        Command::List => list(&file)?.print(output),
        Command::Show { name } => {
            show(output, &context_json(&file, name_or_current(&file, name.as_ref())?)?)
        }
        Command::Use { name } => {
            let flags = file.context(&name, "context use").map_err(usage)?;
            let mut document = document(&file)?;
            document[CURRENT] = value(&name);
            write(&file.path, &document)?;
            let masters = flags.into_iter().find(|(flag, _)| *flag == "master");
            let masters = masters.map(|(_, masters)| format!(": {}", masters.join(",")));
            print_line(&format!("the current context is {name}{}", masters.unwrap_or_default()))
        }
        Command::Set { name } => {
            let context = flags_table(matches)?;
            if !context.contains_key("master") {
                let text =
                    "context set: --master is missing: expected the addresses of the masters";
                return Err(Failure::Usage(text.to_owned()));
            }
            learned::forget(&name);
            save(&file, vec![(name, context)])
        }
        Command::Update { name } => {
            let selected = matches.get_one::<String>("context").filter(|it| !it.is_empty());
            update(&file, name_or_current(&file, name.as_ref().or(selected))?, matches)
        }
        Command::Prometheus(export) => export.run(client, output).await,
        Command::Timers => timers::list(client, output).await,
        Command::Import { path } => save(&file, read_contexts(&path, &file)?),
        Command::Remove { name } => {
            file.context(&name, "context remove").map_err(usage)?;
            let mut document = document(&file)?;
            if let Some(contexts) = document[CONTEXTS].as_table_like_mut() {
                contexts.remove(&name);
            }
            if file.current() == Some(name.as_str()) {
                document.remove(CURRENT);
            }
            write(&file.path, &document)?;
            learned::forget(&name);
            let copies = embedded_paths(&file, &name).into_iter();
            for path in copies.chain([digest_path(&file, &name)]).filter(|it| it.exists()) {
                fs::remove_file(&path)
                    .map_err(|error| Failure::Refused(format!("{}: {error}", path.display())))?;
            }
            print_line(&format!("{}: removed {name}", file.path.display()))
        }
    }
}

fn name_or_current<'a>(file: &'a File, name: Option<&'a String>) -> Result<&'a str, Failure> {
    name.map(String::as_str).or(file.current()).ok_or_else(|| {
        Failure::Refused("there is no current context; see: holdfast context list".into())
    })
}

fn update(file: &File, name: &str, matches: &ArgMatches) -> Result<(), Failure> {
    let flags = file.context(name, "context update").map_err(usage)?;
    let mut changes = flags_table(matches)?;
    if changes.is_empty() {
        let flags = FLAGS.join(", --");
        return Err(Failure::Usage(format!("context update: expected one of --{flags}")));
    }
    // A context with its own copy of the authorities keeps that, so that the given file can be
    // overwritten or deleted. The file of an operator's CA is still used in place, because the
    // operator replaces it there.
    let [_, copy] = embedded_paths(file, name);
    let given = changes.get("tls-ca").and_then(Item::as_str).map(edge::input::read_file);
    if flags.contains(&("tls-ca", vec![copy.display().to_string()]))
        && let Some(Ok(text)) = given
        && Authorities::parse(&text).is_ok_and(|it| !it.generated().is_empty())
    {
        store_private(&copy, &text)?;
        changes.remove("tls-ca");
    }
    let mut document = document(file)?;
    if let Some(context) = document[CONTEXTS][name].as_table_like_mut() {
        // The two flags of an identity are replaced together.
        let identity = ["principal", "credential"];
        if identity.iter().any(|flag| changes.contains_key(flag)) {
            for flag in identity {
                context.remove(flag);
            }
        }
        for (flag, new) in &changes {
            // A key may be spelled with underscores.
            let key = if context.contains_key(&id(flag)) { id(flag) } else { flag.to_owned() };
            context.entry(&key).or_insert(Item::None).clone_from(new);
        }
    }
    write(&file.path, &document)?;
    if changes.contains_key("master") {
        learned::forget(name);
    }
    print_line(&format!("{}: updated {name}", file.path.display()))
}

/// Adds or replaces contexts.
fn save(file: &File, new: Vec<(String, Table)>) -> Result<(), Failure> {
    let mut document = document(file)?;
    let contexts = document.entry(CONTEXTS).or_insert_with(|| {
        // Write only `[context.NAME]` headers, without a bare `[context]`.
        let mut contexts = Table::new();
        contexts.set_implicit(true);
        Item::Table(contexts)
    });
    let mut names = Vec::new();
    for (name, context) in new {
        contexts[name.as_str()] = Item::Table(context);
        names.push(name);
    }
    write(&file.path, &document)?;
    let next = match names.as_slice() {
        [name] if file.current() == Some(name) => String::new(),
        [name] => format!("; to use it, run: holdfast context use {name}"),
        _ => "; to use one, run: holdfast context use NAME".to_owned(),
    };
    print_line(&format!("{}: saved {}{next}", file.path.display(), names.join(", ")))
}

/// Reads the contexts of another file. Their paths are relative to that file.
fn read_contexts(path: &Path, config: &File) -> Result<Vec<(String, Table)>, Failure> {
    let invalid = |reason: &str| Failure::Usage(format!("{}: {reason}", path.display()));
    let text = edge::input::read_file(path).map_err(|error| invalid(&error.to_string()))?;
    let (mut source, folder) =
        (File::parse(path.to_owned(), text).map_err(usage)?, path.with_file_name(""));
    let mut embedded = take_embedded(&mut source, config).map_err(|reason| invalid(&reason))?;
    let mut contexts = Vec::new();
    for name in source.names() {
        let mut flags = source.context(name, "context import").map_err(usage)?;
        // Such a directory may be deleted after the first day.
        if is_self_managed(&folder.join("..")) {
            embedded.extend(take_files(&mut flags, &folder, embedded_paths(config, name))?);
        }
        contexts.push((name.to_owned(), context_table(flags, &folder)?));
    }
    if contexts.is_empty() {
        return Err(invalid("expected a table such as [context.production]"));
    }
    for (name, _) in &contexts {
        let paths = embedded_paths(config, name);
        let own: Vec<_> = embedded.iter().filter(|(path, _)| paths.contains(path)).collect();
        save_copies(config, name, &own)?;
    }
    Ok(contexts)
}

/// Writes the credential and the CA of an imported context, unless the last import had the same.
/// The copies may be newer by then, and a timer imports its file before every run.
fn save_copies(config: &File, name: &str, files: &[&(PathBuf, String)]) -> Result<(), Failure> {
    let ([credential, _], marker) = (embedded_paths(config, name), digest_path(config, name));
    let has = |path: &Path, text: &str| fs::read_to_string(path).is_ok_and(|it| it == text);
    let digest = secret_digest(&files.iter().map(|(_, text)| text.as_str()).collect::<String>());
    let is_intact = files.iter().all(|(path, _)| path.metadata().is_ok_and(|it| it.len() > 0));
    if !files.is_empty() && is_intact && has(&marker, &digest) {
        if !files.iter().all(|(path, text)| has(path, text)) {
            print_line(&format!(
                "{name} keeps the authorities and the secret that it has had since the last import \
                 of this file; to discard those, remove the context and import it again"
            ))?;
        }
        return Ok(());
    }
    // The same secret means the same cluster, whose masters in the file may all be gone by now.
    if !files.iter().any(|(path, text)| *path == credential && has(path, text)) {
        learned::forget(name);
    }
    files.iter().try_for_each(|(path, text)| store_private(path, text))?;
    // This comes last, so that the next import completes an interrupted one.
    if files.is_empty() { Ok(()) } else { store_private(&marker, &digest) }
}

fn store_private(path: &Path, text: &str) -> Result<(), Failure> {
    store(path, text, 0o600).map_err(|it| Failure::Refused(format!("{}: {it}", path.display())))
}

/// Returns whether `dir` is the output of `holdfast init` for a self-managed cluster.
pub(super) fn is_self_managed(dir: &Path) -> bool {
    let mut hosts = fs::read_dir(dir.join("hosts")).into_iter().flatten().flatten();
    hosts.any(|host| host.path().join("master/issuer/peer-issuer.pem").exists())
}

/// Replaces the relative paths of the credential and the CA by `copies`, and returns the files to
/// write.
fn take_files(
    flags: &mut [(&str, Vec<String>)],
    folder: &Path,
    copies: [PathBuf; 2],
) -> Result<Vec<(PathBuf, String)>, Failure> {
    let mut files = Vec::new();
    for (flag, copy) in ["credential", "tls-ca"].into_iter().zip(copies) {
        let values = flags.iter_mut().filter(|it| it.0 == flag).flat_map(|it| &mut it.1);
        for value in values.filter(|it| Path::new(it).is_relative()) {
            let source = folder.join(&*value);
            let text = edge::input::read_file(&source)
                .map_err(|error| Failure::Usage(format!("{}: {error}", source.display())))?;
            *value = copy.display().to_string();
            files.push((copy.clone(), text));
        }
    }
    Ok(files)
}

/// Returns the paths for an imported context's own credential and CA.
fn embedded_paths(config: &File, name: &str) -> [PathBuf; 2] {
    // `init` names a context after its directory, which may have any name.
    let name = name.replace('%', "%25").replace('/', "%2F");
    ["json", "pem"].map(|extension| imported_folder(config).join(format!("{name}.{extension}")))
}

/// Returns the path for the digest of those two files as they were imported.
fn digest_path(config: &File, name: &str) -> PathBuf {
    let [credential, _] = embedded_paths(config, name);
    credential.with_extension("sha256")
}

/// Replaces embedded values by the paths of files, and returns the files to write.
fn take_embedded(source: &mut File, config: &File) -> Result<Vec<(PathBuf, String)>, String> {
    let mut files = Vec::new();
    let contexts = source.table.get_mut(CONTEXTS).and_then(toml::Value::as_table_mut);
    for (name, context) in contexts.into_iter().flatten() {
        let Some(context) = context.as_table_mut() else { continue };
        if context.contains_key(SECRET) || context.contains_key(CA_DATA) {
            agent_protocol::account::check_name(name)
                .map_err(|rule| format!("context '{name}': {rule}"))?;
        }
        let text = |key: &str, value: Option<&toml::Value>| {
            let text =
                value.and_then(toml::Value::as_str).filter(|it| !it.is_empty()).map(str::to_owned);
            text.ok_or_else(|| format!("key '{CONTEXTS}.{name}.{key}': expected some text"))
        };
        if let Some(secret) = context.remove(SECRET) {
            let [path, _] = embedded_paths(config, name);
            let (principal, secret) =
                (text("principal", context.get("principal"))?, text(SECRET, Some(&secret))?);
            context.insert("credential".to_owned(), path.display().to_string().into());
            files.push((path, json!({"principal": principal, "secret": secret}).to_string()));
        }
        if let Some(certificates) = context.remove(CA_DATA) {
            let [_, path] = embedded_paths(config, name);
            context.insert("tls-ca".to_owned(), path.display().to_string().into());
            files.push((path, text(CA_DATA, Some(&certificates))?));
        }
    }
    Ok(files)
}

/// Returns a context as JSON.
fn context_json(file: &File, name: &str) -> Result<Value, Failure> {
    let flags = file.context(name, "context").map_err(usage)?.into_iter();
    let flags = flags.map(|(flag, values)| (flag.to_owned(), json!(values.join(","))));
    let is_current = file.current() == Some(name);
    let header = [("name".to_owned(), json!(name)), ("current".to_owned(), json!(is_current))];
    Ok(Value::Object(header.into_iter().chain(flags).collect::<Map<_, _>>()))
}

fn list(file: &File) -> Result<Listing, Failure> {
    let contexts = file.names().into_iter().map(|name| context_json(file, name));
    let contexts: Vec<Value> = contexts.collect::<Result<_, _>>()?;
    let cells = |context: &Value| {
        let mark = if context["current"] == true { "*" } else { "" };
        let mut cells = vec![text(&context["name"]), mark.to_owned()];
        cells.extend(FLAGS.map(|flag| text(&context[flag])));
        cells
    };
    let columns = "NAME, CURRENT, MASTER, PRINCIPAL, CREDENTIAL | TLS-CA, TLS-CERT, TLS-KEY";
    Ok(Listing::new(columns, contexts.iter().map(cells), json!(contexts)))
}

fn show(output: Output, context: &Value) -> Result<(), Failure> {
    if output.is_data() {
        return print_data(output, context);
    }
    let keys = ["name", "current"].into_iter().chain(FLAGS);
    let fields: Vec<[String; 2]> = keys.map(|key| [key.to_owned(), text(&context[key])]).collect();
    print(&table::render(&["FIELD", "VALUE"], &fields))
}

/// Collects the connection flags on the command line into a TOML table.
fn flags_table(matches: &ArgMatches) -> Result<Table, Failure> {
    if is_on_command_line(matches, "secret") {
        let text = "a context cannot store a secret: put it in a file and use --credential";
        return Err(Failure::Usage(text.to_owned()));
    }
    let flags = FLAGS.into_iter().filter(|flag| is_on_command_line(matches, flag)).map(|flag| {
        let values = matches.get_raw(&id(flag)).into_iter().flatten();
        (flag, values.map(|value| value.to_string_lossy().into_owned()).collect())
    });
    context_table(flags.collect(), Path::new(""))
}

/// Converts flags to a TOML table. Relative paths start at `folder`.
fn context_table(flags: Vec<(&str, Vec<String>)>, folder: &Path) -> Result<Table, Failure> {
    let mut context = Table::new();
    for (flag, mut values) in flags {
        let is_file = !["master", "principal"].contains(&flag);
        if is_file {
            // Store absolute paths, which work from any directory.
            for value in &mut values {
                let path = std::path::absolute(folder.join(&value));
                let path = path.map_err(|error| Failure::Usage(format!("--{flag}: {error}")))?;
                *value = path.display().to_string();
            }
        }
        context[flag] = match (flag, values.as_slice()) {
            ("master", values) => value(values.iter().collect::<Array>()),
            (_, values) => value(values.join(",")),
        };
    }
    Ok(context)
}

fn document(file: &File) -> Result<DocumentMut, Failure> {
    let document = file.text.parse::<DocumentMut>();
    document.map_err(|error| Failure::Usage(format!("{}: {error}", file.path.display())))
}

fn write(path: &Path, document: &DocumentMut) -> Result<(), Failure> {
    let written = store(path, document.to_string(), 0o666);
    written.map_err(|error| Failure::Refused(format!("{}: {error}", path.display())))
}
