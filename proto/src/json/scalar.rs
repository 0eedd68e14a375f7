//! Prints single values as Mesos does. Next: `json/decode.rs`.

use base64::prelude::{BASE64_STANDARD, Engine};

/// JSON has no infinities: Mesos reads these words, and no number at all for NaN.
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

/// In pure ASCII: clients exist that count characters where a record's length counts bytes.
pub(crate) fn text(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    letters(text, out);
    out.push(b'"');
}

/// The same without its quotes.
pub(crate) fn letters(text: &[u8], out: &mut Vec<u8>) {
    // Without an early end, so that sixteen bytes are looked at at once.
    let is_plain = |byte: u8| (b' '..=b'~').contains(&byte) & (byte != b'"') & (byte != b'\\');
    let are_plain = |bytes: &[u8]| bytes.iter().fold(true, |so_far, byte| so_far & is_plain(*byte));
    let is_all_plain = match text.last_chunk::<16>() {
        Some(last) => {
            are_plain(last) && text.as_chunks::<16>().0.iter().all(|some| are_plain(some))
        }
        None => are_plain(text),
    };
    match is_all_plain {
        true => out.extend_from_slice(text),
        false => escaped(std::str::from_utf8(text).expect("a text is UTF-8"), out),
    }
}

#[inline]
pub(crate) fn quoted(harmless: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    out.extend_from_slice(harmless);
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
    serde_json::to_writer(out, value).expect("plain values print into memory");
}

pub(crate) fn bytes(bytes: &[u8], out: &mut Vec<u8>) {
    let (begin, length) = (out.len() + 1, bytes.len().div_ceil(3) * 4);
    out.resize(begin + length + 1, b'"');
    BASE64_STANDARD.encode_slice(bytes, &mut out[begin..][..length]).expect("room was made");
}
