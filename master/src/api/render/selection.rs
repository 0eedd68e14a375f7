//! Filters and paginates lists by field, by label and by cursor. Entries have stable sort keys, so
//! a page continues where the previous one ended even if entries were added or removed.

use std::collections::BTreeMap;

use axum::response::Response;
use edge::form;
use http::HeaderValue;
use http::header::LINK;
use resources::operation::validate::LABELS_MAX;
use schema::Label;
use schema::filters::{BOOLEAN, LABEL};
use serde::Serialize;
use serde_json::Value;

use super::respond;
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;

/// Query parameters that are not field filters.
const NON_FILTER_PARAMS: [&str; 4] = ["limit", "after", "consistency", "jsonp"];

/// The filters and page of a list request.
pub(crate) struct Selection {
    /// The required value of each filtered field.
    fields: BTreeMap<String, String>,
    /// The required label keys, each with an optional value.
    labels: Vec<(String, Option<String>)>,
    limit: usize,
    after: Option<SortKey>,
}

/// The sort key of an entry, compared lexicographically. The first string contains no space.
pub(crate) type SortKey = [String; 2];

impl Selection {
    /// Parses the query. An unknown field is an error, since the result would look empty or
    /// unfiltered.
    pub(crate) fn of(request: &ApiRequest, known: &[&str]) -> Result<Self, ApiError> {
        let mut fields = request.query()?.clone();
        fields.retain(|name, _| !NON_FILTER_PARAMS.contains(&name.as_str()));
        if let Some(name) = fields.keys().find(|name| !known.contains(&name.as_str())) {
            let known = known.join("', '");
            let text = format!("Cannot filter by '{name}'; the fields are '{known}'");
            return Err(ApiError::bad_request(text));
        }
        for name in BOOLEAN {
            request.flag(name)?;
        }
        let query = request.query()?;
        if form::pairs(request.head.uri.query().unwrap_or_default()).count() > query.len() {
            let text = "Expecting each parameter once; several labels are separated by commas";
            return Err(ApiError::bad_request(text));
        }
        let limit = match query.get("limit").map(|limit| limit.parse()) {
            None => usize::MAX,
            Some(Ok(limit)) if limit > 0 => limit,
            Some(_) => {
                return Err(ApiError::bad_request("Expecting 'limit' to be a number above 0"));
            }
        };
        let after = match query.get("after").map(|text| text.split_once(' ')) {
            None => None,
            Some(Some((first, second))) => Some([first.to_owned(), second.to_owned()]),
            Some(None) => {
                return Err(ApiError::bad_request(
                    "Expecting 'after' from the previous Link header",
                ));
            }
        };
        let labels = fields.remove(LABEL).unwrap_or_default();
        let labels = labels.split(',').filter(|label| !label.is_empty());
        let labels = labels.map(|label| match label.split_once('=') {
            Some((key, value)) => (key.to_owned(), Some(value.to_owned())),
            None => (label.to_owned(), None),
        });
        let labels: Vec<_> = labels.collect();
        if labels.len() > LABELS_MAX {
            return Err(too_many_labels(labels.len()));
        }
        Ok(Self { labels, fields, limit, after })
    }

    /// Removes and returns a field filter, for lists that apply it before building entries.
    pub(crate) fn take(&mut self, name: &str) -> Option<String> {
        self.fields.remove(name)
    }

    /// Returns whether all required labels are present.
    pub(crate) fn matches_labels(&self, labels: &[Label]) -> bool {
        self.labels.iter().all(|(key, value)| {
            labels.iter().any(|label| {
                let actual = label.value.as_deref().unwrap_or_default();
                label.key.as_str() == key && value.as_ref().is_none_or(|value| value == actual)
            })
        })
    }

    /// Responds with one page of `entries`, which must be sorted by key. If there are more, a
    /// `Link` header points to the next page (RFC 8288).
    pub(crate) fn respond<T: Serialize>(
        &self,
        request: &ApiRequest,
        entries: impl Iterator<Item = (SortKey, T)>,
    ) -> Result<Response, ApiError> {
        let entries = entries.filter(|(key, _)| self.after.as_ref().is_none_or(|it| key > it));
        let mut entries = entries.filter(|(_, entry)| self.matches_fields(entry));
        let mut last = None;
        let page = entries.by_ref().take(self.limit).map(|(key, entry)| {
            last = Some(key);
            entry
        });
        let mut response = respond::list(request, page)?;
        if let Some(last) = last.filter(|_| entries.next().is_some())
            && let Ok(link) = HeaderValue::from_str(&next_link(request, &last)?)
        {
            response.headers_mut().insert(LINK, link);
        }
        Ok(response)
    }

    fn matches_fields<T: Serialize>(&self, entry: &T) -> bool {
        self.fields.is_empty()
            || serde_json::to_value(entry).is_ok_and(|entry| {
                self.fields.iter().all(|(name, wanted)| match &entry[name] {
                    Value::String(text) => text == wanted,
                    Value::Null => wanted.is_empty(),
                    Value::Bool(flag) => wanted.parse() == Ok(*flag),
                    Value::Number(number) => wanted.parse().ok() == number.as_f64(),
                    Value::Array(_) | Value::Object(_) => false,
                })
            })
    }
}

/// Returns the error for too many label filters. Each is compared with every reservation, and none
/// has more labels than the limit.
pub(crate) fn too_many_labels(found: usize) -> ApiError {
    ApiError::bad_request(format!(
        "Found {found} labels to select by; the limit is {LABELS_MAX}. Name fewer labels"
    ))
}

/// Builds the `Link` value for the page after `last`.
fn next_link(request: &ApiRequest, last: &SortKey) -> Result<String, ApiError> {
    let mut next = format!("<{}?after={}", request.head.uri.path(), escape(&last.join(" ")));
    for (name, value) in request.query()?.iter().filter(|(name, _)| *name != "after") {
        next.extend(["&", &escape(name), "=", &escape(value)]);
    }
    next.push_str(">; rel=\"next\"");
    Ok(next)
}

/// Percent-encodes a query component.
fn escape(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte);
    let letters = text.bytes().map(|byte| {
        if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    });
    letters.collect()
}
