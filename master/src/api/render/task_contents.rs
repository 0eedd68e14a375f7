//! The files and variables of a service's definition, as agents receive them.

use std::collections::BTreeMap;

use proto::holdfast::task::{File, file};

use crate::state::services::definition::{Content, Definition};

pub(crate) fn files(definition: &Definition) -> Vec<File> {
    let files = definition.files.iter().map(|it| File {
        path: it.path.clone(),
        mode: it.mode,
        source: match &it.content {
            Content::Plain(text) => Some(file::Source::Content(text.clone())),
            Content::Secret { secret } => Some(file::Source::Secret(secret.clone())),
            // A launch has none left, and the agent would refuse the file.
            Content::Template { .. } => None,
        },
    });
    files.collect()
}

pub(crate) fn variables(
    all: &BTreeMap<String, Content>,
    select: fn(&Content) -> Option<&str>,
) -> BTreeMap<String, String> {
    all.iter().filter_map(|(name, it)| Some((name.clone(), select(it)?.to_owned()))).collect()
}
