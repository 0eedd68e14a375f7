//! Maps the content negotiation failures of `edge::media` to API errors.

use edge::media::{self, Media, Untyped};
use http::HeaderMap;

use super::error::Failure;

/// Returns the media type of the request body.
pub(crate) fn of_request(headers: &HeaderMap) -> Result<Media, Failure> {
    media::of_request(headers).map_err(|untyped| match untyped {
        Untyped::Missing => Failure::bad_request("Expecting 'Content-Type' to be present"),
        Untyped::Unsupported => Failure::UnsupportedMediaType,
    })
}

/// Returns the media type for the response.
pub(crate) fn of_response(headers: &HeaderMap) -> Result<Media, Failure> {
    media::of_response(headers).ok_or(Failure::NotAcceptable)
}
