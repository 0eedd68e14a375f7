//! The unversioned read endpoints. This file has health, version, flags, roles and metrics, and the
//! JSON and JSONP helpers. `slaves.rs`, `frameworks.rs`, `tasks.rs`, `summary.rs` and `state.rs`
//! serve the endpoints that grow with the cluster.

pub(crate) mod frameworks;
mod slaves;
mod state;
mod summary;
mod tasks;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use edge::media::Media;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use serde::Serialize;

use crate::api::App;
use crate::api::render::offers::Offers;
use crate::api::render::read_context::{Picture, Source};
use crate::api::render::roles::Roles;
use crate::api::render::streamed_body::{Document, Joined};
use crate::api::render::unversioned::Detail;
use crate::api::render::version;
use crate::api::request::Incoming;
use crate::api::request::error::Failure;
use crate::api::request::redirect::Standing;
use crate::leader::Consistency;
use crate::metrics::{self, Facts, RaftFacts, Sample, StateFacts};

pub(crate) use self::frameworks::frameworks;
pub(crate) use self::state::state;
pub(crate) use self::summary::overview;
pub(crate) use self::tasks::tasks;

/// Returns 200 while the process is running.
pub(crate) fn health() -> Response {
    Response::new(Body::empty())
}

/// Returns 200 if this master knows a leader and has applied all entries it knows to be committed.
pub(crate) fn ready(app: &App) -> Result<Response, Failure> {
    let status = app.handle.status();
    if app.gate.standing() == Standing::Nowhere {
        return Err(Failure::NoLeader);
    }
    if status.applied < status.committed {
        return Err(Failure::Overloaded {
            what: "this master has not applied all committed entries yet",
            retry_after: std::time::Duration::from_secs(1),
        });
    }
    Ok(Response::new(Body::empty()))
}

pub(crate) fn version(incoming: &Incoming) -> Result<Response, Failure> {
    json(incoming, &version::version())
}

pub(crate) fn flags(app: &App, incoming: &Incoming) -> Result<Response, Failure> {
    if !app.viewer(incoming).sees_flags() {
        return Err(Failure::Forbidden("not authorized to view the flags".to_owned()));
    }
    json(incoming, &BTreeMap::from([("flags", &app.config.flags)]))
}

pub(crate) fn slaves(source: &Arc<Source>, incoming: &Incoming) -> Result<Response, Failure> {
    let id = incoming.query()?.get("slave_id").cloned();
    document(incoming, |document| {
        document.text("{");
        document.gather(source, move |source| slaves::lists(source, id.as_deref(), Detail::Full));
        document.text("}");
    })
}

pub(crate) fn roles(
    app: &App,
    picture: &Picture<'_>,
    incoming: &Incoming,
) -> Result<Response, Failure> {
    json(incoming, &Roles::of(picture, app.config.whitelist.as_ref()))
}

/// Samples this master's metrics.
pub(crate) async fn samples(app: &App) -> Vec<Sample> {
    let status = app.handle.status();
    let mut facts = Facts {
        uptime: app.started.elapsed(),
        is_leader: matches!(app.gate.standing(), Standing::Here(_)),
        raft: RaftFacts::of(&status),
        counts: app.handle.counts(),
        ..Facts::default()
    };
    // A stale read does not block. If it fails, the other metrics are still reported.
    if let Ok(view) = app.handle.view(Consistency::Stale).await {
        if facts.is_leader {
            let connected = view.sessions.keys().filter_map(|id| view.state.agent(id));
            let active = connected.filter(|agent| agent.activation.is_active()).count();
            (facts.agents_connected, facts.agents_active) = (view.sessions.len(), active);
            let offers = Offers::now(app).await;
            let offered = offers.iter().map(|offer| (&offer.role, &offer.resources));
            facts.state = StateFacts::of_leader(&view.state, offered);
        } else {
            facts.state = StateFacts::of_follower(&view.state);
        }
    }
    metrics::samples(&facts, &app.counters)
}

/// Samples the metrics for GET_METRICS, which anyone may call. Per-role and per-framework metrics
/// are omitted unless the caller may read the metrics endpoint.
pub(crate) async fn samples_for(app: &App, incoming: &Incoming) -> Vec<Sample> {
    let mut samples = samples(app).await;
    if may_read_metrics(app, incoming).is_err() {
        samples.retain(|sample| !sample.names_a_tenant);
    }
    samples
}

/// Checks the ACLs on `/metrics/snapshot`, which cover both metrics formats.
fn may_read_metrics(app: &App, incoming: &Incoming) -> Result<(), Failure> {
    match app.viewer(incoming).reads("/metrics/snapshot") {
        true => Ok(()),
        false => Err(Failure::Forbidden("not authorized to view the metrics".to_owned())),
    }
}

pub(crate) async fn metrics(app: &App, incoming: &Incoming) -> Result<Response, Failure> {
    const TEXT: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    may_read_metrics(app, incoming)?;
    let mut response = Response::new(Body::from(metrics::prometheus(&samples(app).await)));
    response.headers_mut().insert(CONTENT_TYPE, TEXT);
    Ok(response)
}

pub(crate) async fn metrics_snapshot(app: &App, incoming: &Incoming) -> Result<Response, Failure> {
    may_read_metrics(app, incoming)?;
    if let Some(timeout) = incoming.query()?.get("timeout") {
        resources::format::parse::duration(timeout).map_err(|error| {
            Failure::bad_request(format!("Invalid timeout '{timeout}': {error}"))
        })?;
    }
    let samples = samples(app).await;
    let named = samples.iter().filter_map(|sample| Some((sample.mesos.as_deref()?, sample.value)));
    json(incoming, &named.collect::<BTreeMap<&str, f64>>())
}

/// The initial buffer capacity, enough for most responses.
const TYPICAL_BYTES: usize = 2_048;
/// The size of the blocks in which a serialized list is buffered.
const LIST_PART_BYTES: usize = 32 << 10;

/// Responds with a value as JSON, or as JSONP if `?jsonp=` is given.
pub(crate) fn json(incoming: &Incoming, value: &impl Serialize) -> Result<Response, Failure> {
    let function = function(incoming)?;
    let mut body = Vec::with_capacity(TYPICAL_BYTES);
    if let Some(function) = function {
        body.extend_from_slice(function.as_bytes());
        body.push(b'(');
    }
    serde_json::to_writer(&mut body, value)
        .map_err(|error| Failure::Internal(format!("cannot serialize the response: {error}")))?;
    if function.is_some() {
        body.extend_from_slice(b");");
    }
    let mut response = Response::new(Body::from(body));
    response.headers_mut().insert(CONTENT_TYPE, content_type(function));
    Ok(response)
}

/// Like `json`, for a list. Entries take several times the memory of their JSON, so each is
/// serialized before the next is built, and blocks are freed as they are sent.
pub(crate) fn list(
    incoming: &Incoming,
    entries: impl Iterator<Item = impl Serialize>,
) -> Result<Response, Failure> {
    document(incoming, |document| {
        let (mut text, mut count) = (b"[".to_vec(), 0);
        for (place, entry) in entries.enumerate() {
            Joined::ByCommas.before(place, &mut text);
            put(&entry, &mut text);
            count += 1;
            if text.len() >= LIST_PART_BYTES {
                let part = Box::<[u8]>::from(&*text);
                document.part(count, move |out| out.extend_from_slice(&part));
                text.clear();
                count = 0;
            }
        }
        text.push(b']');
        document.text(text);
    })
}

/// Like `json`, for a Mesos protobuf message.
pub(crate) fn message(
    incoming: &Incoming,
    message: &impl prost::Name,
) -> Result<Response, Failure> {
    document(incoming, |document| document.text(proto::json::encode(message)))
}

/// Like `json`, for a streamed body.
fn document(incoming: &Incoming, write: impl FnOnce(&mut Document)) -> Result<Response, Failure> {
    let function = function(incoming)?;
    let mut document = Document::default();
    if let Some(function) = function {
        document.text(format!("{function}("));
    }
    write(&mut document);
    if function.is_some() {
        document.text(");");
    }
    Ok(document.respond(content_type(function)))
}

fn content_type(function: Option<&str>) -> HeaderValue {
    match function {
        None => Media::Json.header(),
        Some(_) => HeaderValue::from_static("text/javascript"),
    }
}

/// Returns the JSONP callback name, if any.
fn function(incoming: &Incoming) -> Result<Option<&str>, Failure> {
    match incoming.query()?.get("jsonp").map(String::as_str) {
        Some(function) if !is_function(function) => {
            Err(Failure::bad_request("Malformed 'jsonp': expecting a name"))
        }
        function => Ok(function),
    }
}

/// Serializes an object without its closing brace, so that more fields can follow.
fn open_object(value: &impl Serialize) -> Vec<u8> {
    let mut text = Vec::new();
    put(value, &mut text);
    text.pop();
    text
}

/// Appends a value as JSON.
fn put(value: &impl Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect("serializing plain values to memory cannot fail");
}

/// Returns whether a text is a safe callback name. It is echoed, so it must not allow script
/// injection.
fn is_function(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "_$.[]".contains(c))
}

#[cfg(test)]
mod tests {
    use axum::extract::Request;

    use super::*;
    use crate::api::request::error::ErrorForm;
    use crate::state::command::SourceAddr;

    async fn answer(uri: &str) -> (u16, String, String) {
        let request = Request::builder().uri(uri).body(Body::empty()).unwrap();
        let source = SourceAddr("test".into());
        let response = json(&Incoming::new(request, source), &BTreeMap::from([("a", 1)]))
            .unwrap_or_else(|failure| failure.into_response(ErrorForm::Text));
        let status = response.status().as_u16();
        let kind = response.headers()[CONTENT_TYPE].to_str().unwrap().to_owned();
        let body = axum::body::to_bytes(response.into_body(), 1000).await.unwrap();
        (status, kind, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn json_and_jsonp() {
        let json = (200, "application/json".to_owned(), "{\"a\":1}".to_owned());
        assert_eq!(answer("/slaves").await, json);
        let script = (200, "text/javascript".to_owned(), "f.g({\"a\":1});".to_owned());
        assert_eq!(answer("/slaves?jsonp=f.g").await, script);
        for wrong in ["", "alert(1)", "a%3Cb"] {
            assert_eq!(answer(&format!("/slaves?jsonp={wrong}")).await.0, 400, "{wrong}");
        }
    }

    #[tokio::test]
    async fn lists_of_any_length_are_whole() {
        let request = Request::builder().uri("/api/v1/agents?jsonp=f").body(Body::empty()).unwrap();
        let incoming = Incoming::new(request, SourceAddr("test".into()));
        for (count, width) in
            [(0, 0), (1, 1), (1, LIST_PART_BYTES), (3, LIST_PART_BYTES), (9_000, 40)]
        {
            let entries: Vec<String> =
                (0..count).map(|number| format!("{number:width$}")).collect();
            let body = list(&incoming, entries.iter()).unwrap().into_body();
            let sent = axum::body::to_bytes(body, usize::MAX).await.unwrap();
            assert_eq!(sent, format!("f({});", serde_json::to_string(&entries).unwrap()));
        }
    }
}
