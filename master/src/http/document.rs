//! An answer that may be large: it is made in pieces, several of them at a time, while others are
//! on their way, and never stands in memory as a whole. A reader that is slow holds nobody up and
//! keeps nothing but the image of the state that it reads. Must not know what it says. Next:
//! `dump.rs`.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures::stream::{self, StreamExt as _};
use http::HeaderValue;
use http::header::CONTENT_TYPE;

/// Elements of one piece.
const PIECE_ELEMENTS: usize = 256;
/// Pieces that are made at a time: as many as there are processors on a small machine.
const PIECES_AT_ONCE: usize = 4;
/// Most room that is made for a piece before it is needed.
const FORESEEN_BYTES_MAX: usize = 1 << 20;

/// Prints the element at a place of its list.
type Print = Arc<dyn Fn(usize, &mut Vec<u8>) + Send + Sync>;

/// An answer in pieces.
#[derive(Default)]
pub(super) struct Document {
    parts: Vec<Part>,
}

enum Part {
    Text(Bytes),
    /// Elements from one place to another.
    List(Print, std::ops::Range<usize>, Joined),
}

/// What stands between the elements of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Joined {
    /// A comma, as in JSON.
    ByCommas,
    /// Nothing: each piece is a message of its own.
    Plainly,
}

impl Document {
    /// Adds a text.
    pub(super) fn text(&mut self, text: impl Into<Bytes>) {
        self.parts.push(Part::Text(text.into()));
    }

    /// Adds a list of so many elements.
    pub(super) fn list(
        &mut self,
        count: usize,
        joined: Joined,
        print: impl Fn(usize, &mut Vec<u8>) + Send + Sync + 'static,
    ) {
        let print: Print = Arc::new(print);
        let begins = (0..count).step_by(PIECE_ELEMENTS);
        self.parts.extend(begins.map(|begin| {
            let end = count.min(begin + PIECE_ELEMENTS);
            Part::List(Arc::clone(&print), begin..end, joined)
        }));
    }

    fn is_small(&self) -> bool {
        self.parts.iter().map(Part::elements).sum::<usize>() <= PIECE_ELEMENTS
    }

    /// The answer. One that is small is made at once, and says how long it is.
    pub(super) fn respond(self, content_type: HeaderValue) -> Response {
        let body = match self.is_small() {
            true => Body::from(self.whole()),
            false => {
                let pieces = stream::iter(self.parts).map(Part::make_elsewhere);
                Body::from_stream(pieces.buffered(PIECES_AT_ONCE).map(Ok::<_, Infallible>))
            }
        };
        let mut response = Response::new(body);
        response.headers_mut().insert(CONTENT_TYPE, content_type);
        response
    }

    /// Everything in one text.
    pub(super) fn whole(self) -> Vec<u8> {
        let mut whole = Vec::new();
        self.parts.into_iter().for_each(|part| part.make(&mut whole));
        whole
    }
}

impl Part {
    fn elements(&self) -> usize {
        match self {
            Self::Text(_) => 0,
            Self::List(_, places, _) => places.len(),
        }
    }

    fn make(self, out: &mut Vec<u8>) {
        match self {
            Self::Text(text) => out.extend_from_slice(&text),
            Self::List(print, places, joined) => {
                let begin = out.len();
                for place in places.clone() {
                    if joined == Joined::ByCommas && place > 0 {
                        out.push(b',');
                    }
                    print(place, out);
                    if place == places.start {
                        // The others are much like it.
                        out.reserve(((out.len() - begin) * places.len()).min(FORESEEN_BYTES_MAX));
                    }
                }
            }
        }
    }

    /// Makes the piece on a thread that may be busy for a while.
    async fn make_elsewhere(self) -> Bytes {
        let make = move || {
            let mut piece = Vec::new();
            self.make(&mut piece);
            Bytes::from(piece)
        };
        match tokio::task::spawn_blocking(make).await {
            Ok(piece) => piece,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The process ends.
                Err(_) => std::future::pending().await,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    fn numbers(count: usize) -> Document {
        let mut document = Document::default();
        document.text("[");
        document.list(count, Joined::ByCommas, |place, out| {
            out.extend_from_slice(place.to_string().as_bytes());
        });
        document.text("]");
        document
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn pieces_come_in_their_order() {
        for count in [0, 1, PIECE_ELEMENTS, PIECE_ELEMENTS + 1, 10 * PIECE_ELEMENTS + 7] {
            let expected: Vec<usize> = (0..count).collect();
            let response = numbers(count).respond(HeaderValue::from_static("x/y"));
            let is_whole = axum::body::HttpBody::size_hint(response.body()).exact().is_some();
            assert_eq!(is_whole, count <= PIECE_ELEMENTS, "{count}");
            let sent = response.into_body().collect().await.unwrap().to_bytes();
            assert_eq!(serde_json::from_slice::<Vec<usize>>(&sent).unwrap(), expected);
            assert_eq!(numbers(count).whole(), sent);
        }
    }
}
