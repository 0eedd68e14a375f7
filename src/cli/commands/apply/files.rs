//! Reads the files of `apply`. Several desired states become the YAML documents of one request.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::{fs, io};

use edge::input::json::describe;
use master::services::file::desired;
use master::state::desired::Item;
use proto::json::check_names;
use proto::mesos::v1::offer::Operation;
use resources::types::role::Role;
use serde_json::{Map, Value};

use crate::document;
use crate::exit::Failure;

pub(super) const OPERATIONS: &str = "operations";
const LISTS: [&str; 2] = ["volumes", "reservations"];
/// The files that are read from a directory.
const EXTENSIONS: [&str; 4] = ["yaml", "yml", "json", "toml"];

#[derive(Debug, PartialEq)]
pub(super) enum File {
    /// A desired state in YAML or JSON, and its items.
    Desired(String, Vec<Item>),
    Operations(Map<String, Value>),
}

fn invalid(path: &Path, reason: impl Display) -> Failure {
    Failure::Usage(format!("--file {}: {reason}", path.display()))
}

/// Returns the text of each file that these paths name or contain.
pub(super) fn read(paths: &[PathBuf]) -> Result<Vec<(PathBuf, String)>, Failure> {
    let mut texts = Vec::new();
    for path in paths {
        let is_directory = path != Path::new("-") && path.is_dir();
        let files = if is_directory {
            list(path).map_err(|it| invalid(path, it))?
        } else {
            vec![path.clone()]
        };
        if files.is_empty() {
            let kinds = EXTENSIONS.join(", .");
            return Err(invalid(path, format!("the directory has no file that ends in .{kinds}")));
        }
        for file in files {
            let text = document::text(&file).map_err(|it| invalid(&file, it))?;
            texts.push((file, text));
        }
    }
    Ok(texts)
}

fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let is_hidden = entry.file_name().to_string_lossy().starts_with('.');
        if !is_hidden && EXTENSIONS.contains(&document::extension(&entry.path()).as_str()) {
            files.push(entry.path());
        }
    }
    // A repeat with the same key must send the same text.
    files.sort();
    Ok(files)
}

/// Parses the files as one. `role` is that of items without their own.
pub(super) fn join(texts: &[(PathBuf, String)], role: Option<&Role>) -> Result<File, Failure> {
    if let [(path, text)] = texts {
        return parse(path, text, role);
    }
    let (mut documents, mut all, mut sources) = (Vec::new(), Vec::new(), BTreeMap::new());
    for (path, text) in texts {
        let File::Desired(text, items) = parse(path, text, role)? else {
            return Err(invalid(path, format!("a file of '{OPERATIONS}' must be applied alone")));
        };
        // The masters find duplicates too, but cannot name their files.
        for item in &items {
            for Item { name, .. } in [item].into_iter().chain(item.nested()) {
                let identity = (name.clone(), item.stack.clone(), item.agent.clone());
                if let Some(first) = sources.insert(identity, path.display()) {
                    return Err(invalid(path, format!("{name} is already in {first}; remove one")));
                }
            }
        }
        documents.push(text);
        all.extend(items);
    }
    // After the marker of a document's end, the next file may start with anything that it could
    // start with alone, such as `%YAML 1.2`.
    Ok(File::Desired(documents.join("\n...\n"), all))
}

fn parse(path: &Path, source: &str, role: Option<&Role>) -> Result<File, Failure> {
    let (usage, extension) = (|reason: String| invalid(path, reason), document::extension(path));
    // Other formats are sent as they are, so that an id such as 007 stays what was typed.
    let is_toml = document::format(source, &extension).map_err(usage)? == "toml";
    let text = if is_toml {
        document::parse(source, &extension).map_err(usage)?.to_string()
    } else {
        source.to_owned()
    };
    let has_list = LISTS.iter().any(|key| text.contains(key));
    let error = match desired::parse_for(&text, role) {
        Ok(items) if has_list => return Ok(File::Desired(text, items)),
        other => other.err(),
    };
    let parsed = document::parse(source, &extension);
    let has_operations =
        parsed.as_ref().map_or(text.contains(OPERATIONS), |it| it.get(OPERATIONS).is_some());
    if let Some(error) = error.filter(|_| !has_operations && (has_list || parsed.is_ok())) {
        return Err(usage(if is_toml { error.message } else { error.to_string() }));
    }
    let parsed = parsed.map_err(usage)?;
    if let Some(key) = LISTS.into_iter().find(|key| parsed.get(*key).is_some()) {
        return Err(usage(format!("'{key}' and '{OPERATIONS}' must be in separate files")));
    }
    // The masters skip unknown keys, as Mesos does, so a misspelt one would change the operation.
    for (index, operation) in parsed[OPERATIONS].as_array().into_iter().flatten().enumerate() {
        let mut members = operation.as_object().cloned().unwrap_or_default();
        members.remove("agent_id");
        check_names::<Operation>(&members.into())
            .map_err(|unknown| usage(format!("{OPERATIONS}[{index}]: {}", describe(&unknown))))?;
    }
    match parsed {
        Value::Object(body) if body.get(OPERATIONS).is_some_and(Value::is_array) => {
            Ok(File::Operations(body))
        }
        _ => Err(usage(format!(
            "expected an object with a list 'volumes', 'reservations' or '{OPERATIONS}'"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::tests::parsed;

    #[test]
    fn a_directory_is_one_file() {
        let folder = tempfile::tempdir().unwrap();
        let with = |name: &str, text: &str| {
            fs::write(folder.path().join(name), text).unwrap();
            read(&[folder.path().to_owned()]).and_then(|it| join(&it, None))
        };
        for skipped in ["README.md", ".#a.yaml"] {
            assert!(with(skipped, "[").unwrap_err().text().contains("has no file"));
        }
        let yaml = "---\nvolumes: [{id: a, role: db, size: 64}] # no newline";
        with("ab.yaml", "%YAML 1.2\n---\nvolumes: []\n...\n").unwrap();
        with("b.toml", "[[volumes]]\nid = 'b'\nrole = 'db'\nsize = 64").unwrap();
        let Ok(File::Desired(text, items)) = with("a.yaml", yaml) else { panic!("not joined") };
        assert_eq!(Vec::from_iter(items.iter().map(|it| it.name.name.as_str())), ["a", "b"]);
        assert_eq!(desired::parse(&text), Ok(items));
        for (text, cause) in
            [(yaml, "c.yml: volume db/a is already in"), ("operations: []", "alone")]
        {
            assert!(with("c.yml", text).unwrap_err().text().contains(cause), "{text}");
        }
    }

    #[test]
    fn files() {
        let written = |name: &str, text: &str| parse(Path::new(name), text, None);
        let operation =
            File::Operations(parsed(json!({OPERATIONS: [{"agent_id": "S1", "type": "RESERVE"}]})));
        let object =
            written("a.json", r#"{"operations": [{"agent_id": "S1", "type": "RESERVE"}]}"#);
        assert_eq!(object.unwrap(), operation);
        let table = "[[operations]]\nagent_id = \"S1\"\ntype = \"RESERVE\"\n";
        assert_eq!(written("a.toml", table).unwrap(), operation);
        let list = "operations:\n- agent_id: S1\n  type: RESERVE\n";
        assert_eq!(written("A.YAML", list).unwrap(), operation);
        let state = "volumes: [{id: 007, role: operations, size: 1GiB}]\n---\nreservations:\n";
        assert!(matches!(written("state", state), Ok(File::Desired(text, _)) if text == state));
        let table = "[[volumes]]\nid = 'a'\nrole = 'db'\nsize = 64\n";
        assert!(matches!(written("state", table), Ok(File::Desired(..))));
        for (name, text) in [
            ("both.yaml", "volumes: []\noperations: []"),
            ("b.json", "[]"),
            ("c.json", "{"),
            ("d.toml", "="),
            ("e.yaml", "a: ["),
            ("g.yml", "a: 1"),
            ("f", "{}"),
            ("key.yaml", "operations: [{reserve: {resources: [{rol: a}]}}]"),
            ("value.yaml", "operations: [{type: RESERV}]"),
        ] {
            assert!(matches!(written(name, text), Err(Failure::Usage(_))), "{name}");
        }
    }
}
