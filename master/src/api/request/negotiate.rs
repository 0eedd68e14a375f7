//! What a master answers where the content types of a request do not fit. Which one does is for
//! `edge::media` to know. Next: `operator.rs`.

use edge::media::{self, Media, Untyped};
use http::HeaderMap;

use super::error::Failure;

/// The type of a request body.
pub(crate) fn of_request(headers: &HeaderMap) -> Result<Media, Failure> {
    media::of_request(headers).map_err(|untyped| match untyped {
        Untyped::Missing => Failure::bad_request("Expecting 'Content-Type' to be present"),
        Untyped::Unsupported => Failure::UnsupportedMediaType,
    })
}

/// The type of the answer.
pub(crate) fn of_response(headers: &HeaderMap) -> Result<Media, Failure> {
    media::of_response(headers).ok_or(Failure::NotAcceptable)
}
