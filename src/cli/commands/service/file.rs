//! Reads a definition file. It is checked with the masters' parser before it is sent, so that a
//! mistake is reported with the file's name, and without a cluster.

use std::path::Path;

use crate::exit::Failure;

/// Returns the text of a valid file.
pub(super) fn read(path: &Path) -> Result<String, Failure> {
    let is_stdin = path == Path::new("-");
    let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
    let usage = |reason: String| Failure::Usage(format!("{name}: {reason}"));
    let text = crate::document::text(path).map_err(usage)?;
    let documents = master::services::file::parse_all(&text).map_err(|it| usage(it.to_string()))?;
    let find = |name: &str| documents.iter().map(|it| &it.definition).find(|it| it.name == name);
    // Only the masters know the services outside the file.
    for document in
        documents.iter().filter(|it| it.definition.after.iter().all(|it| find(it).is_some()))
    {
        document.try_templates(&find).map_err(|error| usage(error.to_string()))?;
    }
    Ok(text)
}
