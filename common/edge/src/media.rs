//! Content types of the v1 APIs: which one a body has, which one the answer gets. Exact as in
//! Mesos: parameters such as `; charset` make another type. Pure. Must not know any call.

use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};

/// A representation of calls, responses and events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Media {
    /// With the names of its fields.
    Json,
    /// By their numbers.
    Protobuf,
}

impl Media {
    /// Its name, exactly as clients compare it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Protobuf => "application/x-protobuf",
        }
    }

    /// The `Content-Type` of an answer.
    #[must_use]
    pub const fn header(self) -> HeaderValue {
        HeaderValue::from_static(self.name())
    }
}

/// Why nobody can tell what a body is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Untyped {
    /// The request does not say.
    Missing,
    /// It is something else.
    Unsupported,
}

/// The type of a request body.
///
/// # Errors
/// When it is missing, or another one.
pub fn of_request(headers: &HeaderMap) -> Result<Media, Untyped> {
    match headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes) {
        None => Err(Untyped::Missing),
        Some(b"application/json") => Ok(Media::Json),
        Some(b"application/x-protobuf") => Ok(Media::Protobuf),
        Some(_) => Err(Untyped::Unsupported),
    }
}

/// The type of the answer: JSON where both are welcome, and without an `Accept`; none where
/// neither is. The header may stand there several times.
#[must_use]
pub fn of_response(headers: &HeaderMap) -> Option<Media> {
    let ranges: Vec<(String, bool)> = headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(range)
        .collect();
    if ranges.is_empty() {
        return Some(Media::Json);
    }
    [Media::Json, Media::Protobuf].into_iter().find(|media| is_welcome(&ranges, media.name()))
}

/// A media range and whether its quality is above zero.
fn range(text: &str) -> Option<(String, bool)> {
    let mut parts = text.split(';').map(str::trim);
    let name = parts.next().filter(|name| !name.is_empty())?.to_ascii_lowercase();
    let quality = parts.find_map(|part| part.strip_prefix("q=")).map(str::parse::<f32>);
    let is_refused = matches!(quality, Some(Ok(quality)) if quality <= 0.0);
    Some((name, !is_refused))
}

/// The most specific range that matches decides.
fn is_welcome(ranges: &[(String, bool)], name: &str) -> bool {
    [name, "application/*", "*/*"]
        .into_iter()
        .find_map(|wanted| {
            let mut matching = ranges.iter().filter(|(range, _)| range == wanted).peekable();
            matching.peek().is_some().then(|| matching.any(|(_, welcome)| *welcome))
        })
        .unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_json_wherever_that_is_welcome() {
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
    fn content_types_are_exact() {
        let of = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(CONTENT_TYPE, value.parse().unwrap());
            of_request(&headers)
        };
        assert_eq!(of("application/json"), Ok(Media::Json));
        assert_eq!(of("application/x-protobuf"), Ok(Media::Protobuf));
        for other in ["application/json; charset=utf-8", "text/plain", "application/recordio"] {
            assert_eq!(of(other), Err(Untyped::Unsupported), "{other}");
        }
        assert_eq!(of_request(&HeaderMap::new()), Err(Untyped::Missing));
    }
}
