//! `/files/browse`, `/files/read`, `/files/download` and `/files/debug`, compatible with Mesos.

use std::collections::BTreeMap;
use std::fs::File;

use axum::body::Body;
use axum::response::Response;
use http::HeaderValue;
use http::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE};
use proto::mesos::v1::FileInfo;
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;
use tokio_util::io::ReaderStream;

use super::{FileError, Files};

/// Chunk size of a download.
const CHUNK_BYTES: usize = 64 << 10;

/// A `/files/*` endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Endpoint {
    /// Lists a directory.
    Browse,
    /// Reads part of a file.
    Read,
    /// Downloads a whole file.
    Download,
    /// Lists the virtual paths and their locations on disk.
    Debug,
}

/// The response of a `/files/*` endpoint.
#[derive(Debug)]
pub enum FileResponse {
    /// A JSON body.
    Value(Value),
    /// A streamed download.
    File(Response),
}

/// Serves a `/files/*` query. Blocks on disk I/O, so it must not run on an async worker.
///
/// # Errors
/// Fails if the file is missing, access is denied or the query is malformed.
pub fn serve_query(
    files: &Files,
    endpoint: Endpoint,
    query: &BTreeMap<String, String>,
) -> Result<FileResponse, FileError> {
    let path = query.get("path").filter(|path| !path.is_empty());
    let path = path.ok_or(FileError::Invalid("Expecting 'path=value' in query"));
    Ok(FileResponse::Value(match endpoint {
        Endpoint::Debug => {
            let attachment = files.attachments.iter().filter(|attachment| attachment.is_permitted);
            let paths = attachment
                .map(|attachment| (&attachment.name, attachment.path.display().to_string()));
            json!(paths.collect::<BTreeMap<_, _>>())
        }
        Endpoint::Browse => files.list(path?)?.iter().map(format_entry).collect(),
        Endpoint::Read => {
            let (offset, length) = (number_param(query, "offset")?, number_param(query, "length")?);
            // Without an offset, `offset` in the response holds the file size, as in Mesos.
            let chunk = files.read(path?, offset.unwrap_or(u64::MAX), length)?;
            let data = String::from_utf8_lossy(&chunk.data);
            json!({"offset": offset.unwrap_or(chunk.size), "data": data})
        }
        Endpoint::Download => {
            let path = path?;
            let (file, size) = files.open(path)?;
            return Ok(FileResponse::File(download(path, file, size)));
        }
    }))
}

/// Parses a numeric parameter. Returns `None` if it is absent or -1.
fn number_param(query: &BTreeMap<String, String>, name: &str) -> Result<Option<u64>, FileError> {
    match query.get(name).map(String::as_str) {
        None | Some("-1") => Ok(None),
        Some(text) => text
            .parse()
            .map(Some)
            .map_err(|_| FileError::Invalid("Expecting 'offset' and 'length' to be whole numbers")),
    }
}

/// Formats a directory entry with the fields of `ls -l`.
fn format_entry(info: &FileInfo) -> Value {
    let seconds = info.mtime.as_ref().map_or(0, |mtime| mtime.nanoseconds / 1_000_000_000);
    json!({
        "path": info.path,
        "nlink": info.nlink,
        "size": info.size,
        "mtime": seconds,
        "mode": format_mode(info.mode.unwrap_or_default()),
        "uid": info.uid,
        "gid": info.gid,
    })
}

/// Formats mode bits like `drwxr-xr-x`.
fn format_mode(bits: u32) -> String {
    let kind = match bits & 0o170_000 {
        0o040_000 => 'd',
        0o120_000 => 'l',
        0o010_000 => 'p',
        0o140_000 => 's',
        0o020_000 => 'c',
        0o060_000 => 'b',
        _ => '-',
    };
    let flags = (0..9).rev().zip("rwxrwxrwx".chars());
    let permissions = flags.map(|(bit, letter)| if bits >> bit & 1 == 1 { letter } else { '-' });
    std::iter::once(kind).chain(permissions).collect()
}

/// Streams the file up to its current size. It may be too large to buffer.
fn download(path: &str, file: File, size: u64) -> Response {
    let file = tokio::fs::File::from_std(file).take(size);
    let mut response =
        Response::new(Body::from_stream(ReaderStream::with_capacity(file, CHUNK_BYTES)));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(CONTENT_LENGTH, size.into());
    let name = path.rsplit('/').next().unwrap_or_default();
    let is_plain = |c: char| c.is_ascii_graphic() && !matches!(c, '"' | '\\' | ';');
    let name: String = name.chars().map(|c| if is_plain(c) { c } else { '_' }).collect();
    if let Ok(value) = HeaderValue::from_str(&format!("attachment; filename=\"{name}\"")) {
        headers.insert(CONTENT_DISPOSITION, value);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes() {
        for (bits, expected) in
            [(0o100_644, "-rw-r--r--"), (0o040_755, "drwxr-xr-x"), (0o120_777, "lrwxrwxrwx")]
        {
            assert_eq!(format_mode(bits), expected);
        }
    }
}
