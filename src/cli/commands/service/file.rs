//! Reads a definition file. It is checked with the masters' parser before it is sent, so that a
//! mistake is reported with the file's name, and without a cluster.

use std::path::Path;

use master::services::file::parse_all;

use crate::cli::client::Client;
use crate::cli::commands::team;
use crate::exit::Failure;

/// Returns the text of a valid file.
pub(super) async fn read(
    client: &mut Client,
    principal: Option<&str>,
    path: &Path,
) -> Result<String, Failure> {
    let is_stdin = path == Path::new("-");
    let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
    let usage = |reason: String| Failure::Usage(format!("{name}: {reason}"));
    let text = crate::document::text(path).map_err(usage)?;
    let parse = |role: Option<&str>| parse_all(&text, role).map_err(|it| it.to_string());
    let mut parsed = parse(None);
    // The masters are asked for a team's role only if the file lacks one.
    if parsed.is_err() && parse(Some("any")).err() != parsed.as_ref().err().cloned() {
        parsed = parse(team::own_role(client, principal).await.as_deref());
    }
    let documents = parsed.map_err(usage)?;
    let find = |name: &str| documents.iter().map(|it| &it.definition).find(|it| it.name == name);
    // Only the masters know the services outside the file.
    for document in
        documents.iter().filter(|it| it.definition.after.iter().all(|it| find(it).is_some()))
    {
        document.try_templates(&find).map_err(|error| usage(error.to_string()))?;
    }
    Ok(text)
}
