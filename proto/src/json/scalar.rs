//! Prints JSON scalars as Mesos does.

use base64::prelude::{BASE64_STANDARD, Engine};

/// Prints a double. JSON has no non-finite numbers, so infinities become strings and NaN `null`.
pub(crate) fn double(number: f64, out: &mut Vec<u8>) {
    if number.is_finite() {
        plain(&number, out);
    } else if number.is_nan() {
        out.extend_from_slice(b"null");
    } else if number.is_sign_negative() {
        out.extend_from_slice(b"\"-Infinity\"");
    } else {
        out.extend_from_slice(b"\"Infinity\"");
    }
}

/// Prints a string as pure ASCII, because some clients count characters instead of bytes when they
/// read a record.
pub(crate) fn text(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    unquoted_text(text, out);
    out.push(b'"');
}

/// Like `text`, without the quotes.
pub(crate) fn unquoted_text(text: &[u8], out: &mut Vec<u8>) {
    // No early exit, so that the check vectorizes over 16 bytes.
    let is_plain = |byte: u8| (b' '..=b'~').contains(&byte) & (byte != b'"') & (byte != b'\\');
    let are_plain = |bytes: &[u8]| bytes.iter().fold(true, |so_far, byte| so_far & is_plain(*byte));
    let is_all_plain = match text.last_chunk::<16>() {
        Some(last) => {
            are_plain(last) && text.as_chunks::<16>().0.iter().all(|chunk| are_plain(chunk))
        }
        None => are_plain(text),
    };
    if is_all_plain {
        out.extend_from_slice(text)
    } else {
        escaped(std::str::from_utf8(text).expect("protobuf strings are UTF-8"), out)
    }
}

#[inline]
pub(crate) fn quoted(ascii: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    out.extend_from_slice(ascii);
    out.push(b'"');
}

#[cold]
fn escaped(text: &str, out: &mut Vec<u8>) {
    let quoted = serde_json::Value::from(text).to_string();
    for character in quoted[1..quoted.len() - 1].chars() {
        if let Ok(byte) = u8::try_from(character)
            && byte.is_ascii()
        {
            out.push(byte);
            continue;
        }
        for unit in character.encode_utf16(&mut [0; 2]) {
            out.extend_from_slice(format!("\\u{unit:04x}").as_bytes());
        }
    }
}

pub(crate) fn plain<T: serde::Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect("serializing to a Vec cannot fail");
}

pub(crate) fn bytes(bytes: &[u8], out: &mut Vec<u8>) {
    let (begin, length) = (out.len() + 1, bytes.len().div_ceil(3) * 4);
    out.resize(begin + length + 1, b'"');
    BASE64_STANDARD
        .encode_slice(bytes, &mut out[begin..][..length])
        .expect("the buffer was resized to fit");
}
