//! Builds JSON responses, or JSONP ones if the request has `?jsonp=`.

use std::sync::LazyLock;

use axum::body::{Body, Bytes};
use axum::response::Response;
use edge::media::Media;
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use serde::Serialize;

use super::streamed_body::{Separator, StreamedBody};
use crate::api::request::ApiRequest;
use crate::api::request::error::ApiError;

/// The initial buffer capacity, enough for most responses.
const TYPICAL_BYTES: usize = 2_048;
/// The size of the blocks in which a serialized list is buffered.
const LIST_PART_BYTES: usize = 32 << 10;

/// Responds with a value as JSON, or as JSONP if `?jsonp=` is given.
pub(crate) fn json(request: &ApiRequest, value: &impl Serialize) -> Result<Response, ApiError> {
    let callback = jsonp_callback(request)?;
    let mut body = Vec::with_capacity(TYPICAL_BYTES);
    if let Some(callback) = callback {
        body.extend_from_slice(callback.as_bytes());
        body.push(b'(');
    }
    serde_json::to_writer(&mut body, value)
        .map_err(|error| ApiError::Internal(format!("cannot serialize the response: {error}")))?;
    if callback.is_some() {
        body.extend_from_slice(b");");
    }
    let mut response = Response::new(Body::from(body));
    response.headers_mut().insert(CONTENT_TYPE, content_type(callback));
    Ok(response)
}

/// Responds with the OpenAPI document.
pub(crate) fn openapi() -> Response {
    static DOCUMENT: LazyLock<String> = LazyLock::new(|| schema::openapi::document().to_string());
    constant(DOCUMENT.as_str())
}

/// Responds with `{}`. A dry run has the same status and a JSON body, so generated clients always
/// parse the body.
pub(crate) fn done() -> Response {
    constant("{}")
}

/// Replaces the empty 200 of Mesos' convention with [`done`].
pub(crate) fn or_done(response: Response) -> Response {
    if response.headers().contains_key(CONTENT_TYPE) { response } else { done() }
}

fn constant(json: &'static str) -> Response {
    let mut response = Response::new(Body::from(json));
    response.headers_mut().insert(CONTENT_TYPE, Media::Json.header());
    response
}

/// Like `json`, for a list. Entries take several times the memory of their JSON, so each is
/// serialized before the next is built, and blocks are freed as they are sent.
pub(crate) fn list(
    request: &ApiRequest,
    entries: impl Iterator<Item = impl Serialize>,
) -> Result<Response, ApiError> {
    streamed(request, |body| {
        let (mut text, mut count) = (b"[".to_vec(), 0);
        for (index, entry) in entries.enumerate() {
            Separator::Comma.write_before(index, &mut text);
            write_json(&entry, &mut text);
            count += 1;
            if text.len() >= LIST_PART_BYTES {
                body.rendered(count, Bytes::copy_from_slice(&text));
                text.clear();
                count = 0;
            }
        }
        text.push(b']');
        body.text(text);
    })
}

/// Like `json`, for a Mesos protobuf message.
pub(crate) fn message(
    request: &ApiRequest,
    message: &impl prost::Name,
) -> Result<Response, ApiError> {
    streamed(request, |body| body.text(proto::json::encode(message)))
}

/// Like `json`, for a streamed body.
pub(crate) fn streamed(
    request: &ApiRequest,
    write: impl FnOnce(&mut StreamedBody),
) -> Result<Response, ApiError> {
    let callback = jsonp_callback(request)?;
    let mut body = StreamedBody::default();
    if let Some(callback) = callback {
        body.text(format!("{callback}("));
    }
    write(&mut body);
    if callback.is_some() {
        body.text(");");
    }
    Ok(body.respond(content_type(callback)))
}

fn content_type(callback: Option<&str>) -> HeaderValue {
    match callback {
        None => Media::Json.header(),
        Some(_) => HeaderValue::from_static("text/javascript"),
    }
}

/// Returns the JSONP callback name, if any.
fn jsonp_callback(request: &ApiRequest) -> Result<Option<&str>, ApiError> {
    match request.query()?.get("jsonp").map(String::as_str) {
        Some(callback) if !is_callback_name(callback) => {
            Err(ApiError::bad_request("Malformed 'jsonp': expecting a name"))
        }
        callback => Ok(callback),
    }
}

/// Serializes an object without its closing brace, so that more fields can follow.
pub(crate) fn open_object(value: &impl Serialize) -> Vec<u8> {
    let mut text = Vec::new();
    write_json(value, &mut text);
    text.pop();
    text
}

/// Appends a value as JSON.
pub(crate) fn write_json(value: &impl Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect("serializing plain values to memory cannot fail");
}

/// Returns whether a text is a safe callback name. It is echoed, so it must not allow script
/// injection.
fn is_callback_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "_$.[]".contains(c))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use axum::extract::Request;

    use super::*;
    use crate::api::request::error::ErrorFormat;
    use crate::state::command::SourceAddr;

    async fn respond(uri: &str) -> (u16, String, String) {
        let request = Request::builder().uri(uri).body(Body::empty()).unwrap();
        let source = SourceAddr("test".into());
        let response = json(&ApiRequest::new(request, source), &BTreeMap::from([("a", 1)]))
            .unwrap_or_else(|failure| failure.into_response(ErrorFormat::Text));
        let status = response.status().as_u16();
        let kind = response.headers()[CONTENT_TYPE].to_str().unwrap().to_owned();
        let body = axum::body::to_bytes(response.into_body(), 1000).await.unwrap();
        (status, kind, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn json_and_jsonp() {
        let json = (200, "application/json".to_owned(), "{\"a\":1}".to_owned());
        assert_eq!(respond("/slaves").await, json);
        let script = (200, "text/javascript".to_owned(), "f.g({\"a\":1});".to_owned());
        assert_eq!(respond("/slaves?jsonp=f.g").await, script);
        for wrong in ["", "alert(1)", "a%3Cb"] {
            assert_eq!(respond(&format!("/slaves?jsonp={wrong}")).await.0, 400, "{wrong}");
        }
    }

    #[tokio::test]
    async fn lists_of_any_length_are_complete() {
        let request = Request::builder().uri("/api/v1/agents?jsonp=f").body(Body::empty()).unwrap();
        let api_request = ApiRequest::new(request, SourceAddr("test".into()));
        for (count, width) in
            [(0, 0), (1, 1), (1, LIST_PART_BYTES), (3, LIST_PART_BYTES), (9_000, 40)]
        {
            let entries: Vec<String> =
                (0..count).map(|number| format!("{number:width$}")).collect();
            let body = list(&api_request, entries.iter()).unwrap().into_body();
            let sent = axum::body::to_bytes(body, usize::MAX).await.unwrap();
            assert_eq!(sent, format!("f({});", serde_json::to_string(&entries).unwrap()));
        }
    }
}
