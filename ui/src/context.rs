//! One request for a page, with the reads that many pages share.

use http::Uri;
use serde_json::Value;

use crate::Shared;
use crate::api::{Api, Error};
use crate::url::{self, Params};
use crate::view::format::Json as _;

/// Parameters that select a notice and are not part of a page's address.
const NOTICE_PARAMS: [&str; 5] = ["done", "operation", "transaction", "since_term", "lost_master"];

pub(crate) struct Context {
    pub(crate) api: Api,
    pub(crate) shared: Shared,
    pub(crate) path: String,
    pub(crate) params: Params,
    pub(crate) notices: Params,
    /// This master's `/api/v1/server`.
    pub(crate) server: Value,
}

impl Context {
    pub(crate) fn new(api: Api, shared: Shared, uri: &Uri) -> Self {
        let mut params = Params::parse(uri.query().unwrap_or_default().as_bytes());
        let notices = Params(NOTICE_PARAMS.map(|name| (name.to_owned(), params.take(name))).into());
        Self { api, shared, path: uri.path().to_owned(), params, notices, server: Value::Null }
    }

    /// Returns the URL of this page with some parameters changed.
    pub(crate) fn link(&self, changes: &[(&str, &str)]) -> String {
        self.params.url(&self.path, changes)
    }

    /// Rewrites the resources that audit entries or findings quote in Mesos' notation.
    pub(crate) fn translate(&self, entries: &mut Value) {
        const KEYS: [&str; 6] = ["before", "after", "detail", "available", "blocked_by", "items"];
        match entries {
            Value::String(text) => *text = (self.shared.translate)(text),
            Value::Array(list) => list.iter_mut().for_each(|it| self.translate(it)),
            Value::Object(fields) => {
                let quoting = fields.iter_mut().filter(|(key, _)| KEYS.contains(&key.as_str()));
                quoting.for_each(|(_, it)| self.translate(it));
            }
            _ => {}
        }
    }

    pub(crate) async fn search(&self, kind: &str, pairs: &[(&str, &str)]) -> Result<Value, Error> {
        self.api.get(&url::query(&format!("/api/v1/search/{kind}"), pairs)).await
    }

    /// Returns the first match of a search. The first pair names it in the error.
    pub(crate) async fn find(&self, kind: &str, pairs: &[(&str, &str)]) -> Result<Value, Error> {
        first(self.search(kind, pairs).await?.list("items"), kind, pairs)
    }

    /// Like `find`, but returns the full entry of `/api/v1/{kind}`.
    pub(crate) async fn entry(&self, kind: &str, pairs: &[(&str, &str)]) -> Result<Value, Error> {
        let path = Params::default().with(pairs).url(&format!("/api/v1/{kind}"), &[("limit", "1")]);
        first(self.api.get(&path).await?.elements(), kind, pairs)
    }

    /// Returns `/api/v1/{kind}/{id}`.
    pub(crate) async fn get(&self, kind: &str, id: &str) -> Result<Value, Error> {
        self.api.get(&url::join("/api/v1", &[kind, id])).await
    }
}

fn first(found: &[Value], kind: &str, pairs: &[(&str, &str)]) -> Result<Value, Error> {
    // An empty value is left out of the query, which would then match too much.
    let found = found.first().filter(|_| pairs.iter().all(|(_, value)| !value.is_empty()));
    found.cloned().ok_or_else(|| Error::missing(kind.trim_end_matches('s'), pairs[0].1))
}
