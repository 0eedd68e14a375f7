//! Query parameters and links. Every name from the cluster is percent-encoded here.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The parameters of a query or form. An empty value counts as absent.
#[derive(Clone, Default)]
pub(crate) struct Params(pub(crate) BTreeMap<String, String>);

impl Params {
    pub(crate) fn parse(bytes: &[u8]) -> Self {
        Self(form_urlencoded::parse(bytes).into_owned().collect())
    }

    pub(crate) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(crate) fn take(&mut self, name: &str) -> String {
        self.0.remove(name).unwrap_or_default()
    }

    pub(crate) fn with(&self, changes: &[(&str, &str)]) -> Self {
        let mut all = self.0.clone();
        all.extend(changes.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
        all.retain(|_, value| !value.is_empty());
        Self(all)
    }

    /// Returns `path` with these parameters, after applying `changes`.
    pub(crate) fn url(&self, path: &str, changes: &[(&str, &str)]) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        let query = query.extend_pairs(self.with(changes).0).finish();
        if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
    }
}

pub(crate) fn query(path: &str, pairs: &[(&str, &str)]) -> String {
    Params::default().url(path, pairs)
}

/// Appends segments to a path.
pub(crate) fn join(path: &str, segments: &[&str]) -> String {
    let append = |path, segment: &&str| format!("{path}/{}", utf8_percent_encode(segment, ESCAPED));
    segments.iter().fold(path.to_owned(), append)
}

/// Returns the URL of a page. The slashes of a role separate segments.
pub(crate) fn page(parts: &[&str]) -> String {
    join("/ui", &parts.iter().flat_map(|part| part.split('/')).collect::<Vec<_>>())
}

/// Returns the decoded segments after `/ui`.
pub(crate) fn segments(path: &str) -> Vec<String> {
    let segments = path.split('/').filter(|segment| !segment.is_empty()).skip(1);
    segments.map(|segment| percent_decode_str(segment).decode_utf8_lossy().into_owned()).collect()
}

/// Returns whether a text is only a host and port, so that it cannot alter a URL or a policy.
pub(crate) fn is_address(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|it| it.is_ascii_alphanumeric() || b".-_:[]".contains(&it))
}
