//! Decompresses request bodies according to their `Content-Encoding`.

use std::io::{self, Read as _};

use axum::body::Bytes;
use flate2::bufread::MultiGzDecoder;
use http::HeaderMap;
use http::header::CONTENT_ENCODING;
use thiserror::Error;

/// Compression formats. Other values are ignored, as in Mesos: some clients send a character set.
const COMPRESSIONS: [&str; 6] = ["gzip", "x-gzip", "deflate", "compress", "br", "zstd"];

/// A body that cannot be decompressed.
#[derive(Debug, Error)]
pub enum InvalidEncoding {
    /// The format is not gzip.
    #[error("Content-Encoding '{0}' is not supported; use gzip or no compression")]
    Unsupported(String),
    /// The data is damaged.
    #[error("Failed to decompress the gzip body: {0}")]
    Corrupt(#[from] io::Error),
    /// The result exceeds this many bytes.
    #[error("The decompressed body is larger than {0} bytes")]
    TooLarge(usize),
}

/// Returns the uncompressed body, without the byte order mark that Windows tools put before text.
/// No protobuf message starts with those bytes, which would be a field of the invalid wire type 7.
///
/// # Errors
/// Fails if the format is unsupported, the data is damaged, or it expands beyond `bytes_max`.
pub fn decode(
    headers: &HeaderMap,
    body: Bytes,
    bytes_max: usize,
) -> Result<Bytes, InvalidEncoding> {
    let body = decompress(headers, body, bytes_max)?;
    Ok(body.slice_ref(body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&body)))
}

fn decompress(
    headers: &HeaderMap,
    body: Bytes,
    bytes_max: usize,
) -> Result<Bytes, InvalidEncoding> {
    let values = headers.get_all(CONTENT_ENCODING).iter().filter_map(|it| it.to_str().ok());
    let known =
        |name: &str| COMPRESSIONS.into_iter().find(|it| name.trim().eq_ignore_ascii_case(it));
    let formats: Vec<&str> = values.flat_map(|list| list.split(',')).filter_map(known).collect();
    if formats.is_empty() || body.is_empty() {
        return Ok(body);
    }
    if !matches!(formats[..], ["gzip" | "x-gzip"]) {
        return Err(InvalidEncoding::Unsupported(formats.join(", ")));
    }
    let mut plain = Vec::new();
    MultiGzDecoder::new(&body[..]).take(bytes_max as u64 + 1).read_to_end(&mut plain)?;
    if plain.len() > bytes_max {
        Err(InvalidEncoding::TooLarge(bytes_max))
    } else {
        Ok(plain.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leading_byte_order_mark_is_removed() {
        let (text, mut gzip) = ("\u{feff}\"\u{feff}\"".as_bytes(), Vec::new());
        let mut encoder = flate2::bufread::GzEncoder::new(text, flate2::Compression::fast());
        encoder.read_to_end(&mut gzip).unwrap();
        for (format, body) in [("identity", text), ("identity", &text[3..]), ("gzip", &gzip)] {
            let headers = HeaderMap::from_iter([(CONTENT_ENCODING, format.parse().unwrap())]);
            assert_eq!(decode(&headers, body.to_vec().into(), 100).unwrap(), text[3..]);
        }
    }
}
