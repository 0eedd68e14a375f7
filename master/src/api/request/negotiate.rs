//! Maps the content negotiation failures of `edge::media` to API errors.

use edge::media::{self, ContentTypeError, Media};
use http::HeaderMap;

use super::error::ApiError;

/// Returns the media type of the request body.
pub(crate) fn request_media(headers: &HeaderMap) -> Result<Media, ApiError> {
    media::of_request(headers).map_err(|error| match error {
        ContentTypeError::Missing => {
            ApiError::bad_request("Expecting 'Content-Type' to be present")
        }
        ContentTypeError::Unsupported => ApiError::UnsupportedMediaType,
    })
}

/// Returns the media type for the response.
pub(crate) fn response_media(headers: &HeaderMap) -> Result<Media, ApiError> {
    media::of_response(headers).ok_or(ApiError::NotAcceptable)
}
