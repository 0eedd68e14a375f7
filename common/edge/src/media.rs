//! Content negotiation for the v1 APIs. For Mesos' calls, `Content-Type` must match exactly, as in
//! Mesos. Holdfast's own calls ignore a parameter such as `; charset`.

use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};

/// The encoding of calls, responses and events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Media {
    /// `application/json`.
    Json,
    /// `application/x-protobuf`.
    Protobuf,
}

impl Media {
    /// Returns the media type, spelled exactly as clients compare it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Protobuf => "application/x-protobuf",
        }
    }

    /// Returns the `Content-Type` value for a response.
    #[must_use]
    pub const fn header(self) -> HeaderValue {
        HeaderValue::from_static(self.name())
    }
}

/// An unusable `Content-Type` on a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContentTypeError {
    /// The header is missing.
    Missing,
    /// The type is neither JSON nor protobuf.
    Unsupported,
}

/// Returns the media type of the body of a Mesos call.
///
/// # Errors
/// Fails if `Content-Type` is missing or unsupported.
pub fn of_request(headers: &HeaderMap) -> Result<Media, ContentTypeError> {
    match headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes) {
        None => Err(ContentTypeError::Missing),
        Some(b"application/json") => Ok(Media::Json),
        Some(b"application/x-protobuf") => Ok(Media::Protobuf),
        Some(_) => Err(ContentTypeError::Unsupported),
    }
}

/// Like [`of_request`], but ignores case and parameters. JSON is always UTF-8 (RFC 8259).
///
/// # Errors
/// Fails if `Content-Type` is missing or unsupported.
pub fn of_own_request(headers: &HeaderMap) -> Result<Media, ContentTypeError> {
    let value = headers.get(CONTENT_TYPE).ok_or(ContentTypeError::Missing)?.as_bytes();
    let name = value.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    [Media::Json, Media::Protobuf]
        .into_iter()
        .find(|media| name.eq_ignore_ascii_case(media.name().as_bytes()))
        .ok_or(ContentTypeError::Unsupported)
}

/// Chooses the response type from all `Accept` headers. Prefers JSON, also if there is no header.
/// Returns `None` if neither type is acceptable.
#[must_use]
pub fn of_response(headers: &HeaderMap) -> Option<Media> {
    let ranges: Vec<(String, bool)> = headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(parse_range)
        .collect();
    if ranges.is_empty() {
        return Some(Media::Json);
    }
    [Media::Json, Media::Protobuf].into_iter().find(|media| is_acceptable(&ranges, media.name()))
}

/// Parses a media range into its name and whether its quality is above zero.
fn parse_range(text: &str) -> Option<(String, bool)> {
    let mut parts = text.split(';').map(str::trim);
    let name = parts.next().filter(|name| !name.is_empty())?.to_ascii_lowercase();
    let quality = parts.find_map(|part| part.strip_prefix("q=")).map(str::parse::<f32>);
    let is_refused = matches!(quality, Some(Ok(quality)) if quality <= 0.0);
    Some((name, !is_refused))
}

/// Returns whether `name` is acceptable. The most specific matching range decides.
fn is_acceptable(ranges: &[(String, bool)], name: &str) -> bool {
    [name, "application/*", "*/*"]
        .into_iter()
        .find_map(|pattern| {
            let mut matching = ranges.iter().filter(|(range, _)| range == pattern).peekable();
            matching.peek().is_some().then(|| matching.any(|(_, acceptable)| *acceptable))
        })
        .unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_prefer_json() {
        for (values, expected) in [
            (&[][..], Some(Media::Json)),
            (&["*/*"], Some(Media::Json)),
            (&["application/*"], Some(Media::Json)),
            (&["application/json"], Some(Media::Json)),
            (&["application/x-protobuf"], Some(Media::Protobuf)),
            (&["application/x-protobuf, application/json"], Some(Media::Json)),
            (&["application/x-protobuf", "application/x-protobuf"], Some(Media::Protobuf)),
            (&["image/png", "application/json"], Some(Media::Json)),
            (&["application/json;q=0, */*"], Some(Media::Protobuf)),
            (&["text/html, application/json;q=0.5"], Some(Media::Json)),
            (&["image/png"], None),
            (&["application/json;q=0"], None),
            (&[""], Some(Media::Json)),
        ] {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(ACCEPT, value.parse().unwrap());
            }
            assert_eq!(of_response(&headers), expected, "{values:?}");
        }
    }

    #[test]
    fn own_calls_ignore_parameters() {
        for (value, expected) in [
            ("application/json", Some(Media::Json)),
            ("Application/JSON ;charset=\"UTF-8\"", Some(Media::Json)),
            ("application/x-protobuf; a=b", Some(Media::Protobuf)),
            ("application/jsonp", None),
            ("text/plain; application/json", None),
        ] {
            let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(value))]);
            assert_eq!(of_own_request(&headers).ok(), expected, "{value}");
        }
    }

    #[test]
    fn content_types_are_exact() {
        let media_of = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(CONTENT_TYPE, value.parse().unwrap());
            of_request(&headers)
        };
        assert_eq!(media_of("application/json"), Ok(Media::Json));
        assert_eq!(media_of("application/x-protobuf"), Ok(Media::Protobuf));
        for other in ["application/json; charset=utf-8", "text/plain", "application/recordio"] {
            assert_eq!(media_of(other), Err(ContentTypeError::Unsupported), "{other}");
        }
        assert_eq!(of_request(&HeaderMap::new()), Err(ContentTypeError::Missing));
    }
}
