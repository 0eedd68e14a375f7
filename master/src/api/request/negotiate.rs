//! Maps the content negotiation failures of `edge::media` to API errors, and parses JSON bodies.

use edge::media::{self, ContentTypeError, Media};
use http::HeaderMap;
use serde::de::{DeserializeOwned, Error as _, Unexpected};

use super::error::ApiError;

/// Returns the media type of the request body.
pub(crate) fn request_media(headers: &HeaderMap) -> Result<Media, ApiError> {
    media::of_own_request(headers).map_err(|error| match error {
        ContentTypeError::Missing => {
            ApiError::bad_request("Expecting 'Content-Type' to be present")
        }
        ContentTypeError::Unsupported => ApiError::UnsupportedMediaType,
    })
}

/// Like `request_media`, for a call that Mesos has. Mesos refuses parameters.
pub(crate) fn mesos_media(headers: &HeaderMap) -> Result<Media, ApiError> {
    media::of_request(headers)
        .or_else(|_| request_media(headers).and(Err(ApiError::UnsupportedMediaType)))
}

/// Returns the media type for the response.
pub(crate) fn response_media(headers: &HeaderMap) -> Result<Media, ApiError> {
    media::of_response(headers).ok_or(ApiError::NotAcceptable)
}

/// Parses a body that must be a JSON object. serde alone would also read a struct from an array,
/// so that `[]` would be a call with all defaults.
pub(crate) fn json_object<T: DeserializeOwned>(body: &[u8]) -> serde_json::Result<T> {
    if body.trim_ascii_start().starts_with(b"[") {
        return Err(serde_json::Error::invalid_type(Unexpected::Seq, &"an object"));
    }
    serde_json::from_slice(body)
}
