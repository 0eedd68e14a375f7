//! Searches the audit log in either direction. One call examines a bounded part of it and returns
//! the cursor from which to continue.

use schema::SearchPage;
use serde_json::{Value, json};

use super::query::Query;
use crate::api::app::App;
use crate::api::cluster::audit::{authorize, entries_of, read_error};
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;

/// The amount of text after which a call stops searching.
const EXAMINED_BYTES_MAX: usize = 1 << 20;
/// The number of elements kept of each list in an entry.
const LISTED_MAX: usize = 20;
const FILTERS: [&str; 4] = ["principal", "call", "agent_id", "outcome"];

/// A log index, and the position of a request in that log entry.
type Cursor = (u64, usize);

pub(super) async fn search(
    app: &App,
    request: &ApiRequest,
    mut query: Query,
) -> Result<SearchPage, ApiError> {
    authorize(app, request)?;
    let from = take_cursor(&mut query)?;
    let range = if query.is_descending {
        (0, 0)..=from.unwrap_or((u64::MAX, 0))
    } else {
        from.unwrap_or_default()..=(u64::MAX, 0)
    };
    let indexes = range.start().0..=range.end().0;
    let starts = app.handle.audit_file_starts().await.map_err(|error| read_error(&error))?;
    let mut ages: Vec<usize> = (0..starts.len()).rev().collect();
    ages.retain(|age| {
        starts[*age].0 <= *indexes.end() && (*age == 0 || starts[age - 1].0 > *indexes.start())
    });
    let (mut page, mut examined) = (SearchPage::default(), 0);
    for age in in_order(&query, ages) {
        let file = app.handle.read_audit_file(age).await.map_err(|error| read_error(&error))?;
        let file = in_order(&query, file.unwrap_or_default());
        for batch in file.iter().filter(|batch| indexes.contains(&batch.index.0)) {
            let batch = batch.decode().map_err(|error| read_error(&error))?;
            let mut entries: Vec<_> = entries_of(&batch).into_iter().enumerate().collect();
            entries.retain(|(position, _)| range.contains(&(batch.index.0, *position)));
            for (position, entry) in in_order(&query, entries) {
                let id = format!("{}-{position}", batch.index.0);
                if page.items.len() == query.limit || examined > EXAMINED_BYTES_MAX {
                    return Ok(SearchPage { next: Some(id), ..page });
                }
                let entry = json!(entry);
                let text = text_of(&entry);
                examined += text.len();
                if FILTERS.iter().all(|it| query.allows(it, entry[it].as_str().unwrap_or_default()))
                    && query.words.iter().all(|word| word.is_match(&text))
                {
                    page.items.push(summary(entry, id));
                }
            }
        }
    }
    Ok(page)
}

/// Removes `from` from the filters, and refuses the parameters that do not apply here.
fn take_cursor(query: &mut Query) -> Result<Option<Cursor>, ApiError> {
    let from = query.filters.remove("from");
    let unsupported = (query.filters.keys().map(String::as_str).find(|it| !FILTERS.contains(it)))
        .or(query.sort.as_deref().filter(|name| *name != "time"))
        .or((query.offset > 0).then_some("offset"))
        .or((!query.sums.is_empty()).then_some("sum"));
    if let Some(name) = unsupported {
        return Err(ApiError::bad_request(format!(
            "Cannot use '{name}' here; the audit log is sorted by time, paged with 'from' and \
             filtered by {}",
            FILTERS.join(", ")
        )));
    }
    let parse = |text: String| {
        let (index, position) = text.split_once('-').unwrap_or_default();
        let cursor = index.parse().ok().zip(position.parse().ok());
        cursor.ok_or_else(|| ApiError::bad_request("Expecting 'from' to be an id such as 14-0"))
    };
    from.map(parse).transpose()
}

fn in_order<T>(query: &Query, mut oldest_first: Vec<T>) -> Vec<T> {
    if query.is_descending {
        oldest_first.reverse();
    }
    oldest_first
}

/// Joins the strings in a value.
fn text_of(value: &Value) -> String {
    match value {
        Value::String(text) => format!("{text} "),
        Value::Array(list) => list.iter().map(text_of).collect(),
        Value::Object(fields) => fields.values().map(text_of).collect(),
        _ => String::new(),
    }
}

fn summary(mut entry: Value, id: String) -> Value {
    let mut is_truncated = false;
    let fields = entry.as_object_mut().into_iter().flat_map(|fields| fields.values_mut());
    for list in fields.filter_map(Value::as_array_mut) {
        is_truncated |= list.len() > LISTED_MAX;
        list.truncate(LISTED_MAX);
    }
    entry["id"] = id.into();
    entry["truncated"] = is_truncated.into();
    entry
}
