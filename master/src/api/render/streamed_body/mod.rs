//! A response body that is rendered in chunks, several in parallel, while earlier ones are sent. A
//! slow client holds no thread, only its snapshot of the state and a few chunks.
//!
//! `pool.rs` runs the rendering threads.

mod pool;

use std::convert::identity;
use std::sync::Arc;
use std::task::Context;

use axum::body::{Body, Bytes};
use axum::response::Response;
use edge::capacity::{Call, Exhausted, Footprint};
use futures::future::{self, Either};
use futures::stream::{self, StreamExt as _};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use tokio::task::JoinError;

use self::pool::RenderPool;

/// The number of elements that fills a chunk.
pub(super) const CHUNK_ELEMENTS: usize = 1_024;
/// The number of chunks rendered ahead of the socket. They keep the workers busy while the
/// connection and the client wait for a CPU.
const CHUNKS_AHEAD: usize = 8;
/// A generous estimate of an element's rendered size.
const ELEMENT_BYTES: usize = 1 << 10;

/// A closure that appends bytes to the body.
type Part = Box<dyn FnOnce(&mut Vec<u8>) + Send>;

/// Parts that are rendered and sent together.
type Chunk = Vec<Part>;

/// A section of the body.
enum Section {
    Chunk(Chunk),
    /// A section whose content is still to be computed.
    Deferred(Box<dyn FnOnce() -> StreamedBody + Send>),
}

impl Section {
    fn chunks(self) -> Vec<Chunk> {
        match self {
            Self::Chunk(chunk) => vec![chunk],
            Self::Deferred(build) => build().sections().flat_map(Self::chunks).collect(),
        }
    }

    /// Like `chunks`, but starts a deferred section immediately on a blocking thread.
    fn start(self) -> impl Future<Output = Vec<Chunk>> {
        match self {
            Self::Chunk(_) => Either::Left(future::ready(self.chunks())),
            Self::Deferred(_) => Either::Right(run_blocking(|| self.chunks())),
        }
    }
}

/// A response body made of lazily rendered chunks.
#[derive(Default)]
pub(crate) struct StreamedBody {
    /// The completed sections.
    closed: Vec<Section>,
    /// The open chunk. `elements` is its size.
    open_chunk: Chunk,
    elements: usize,
    /// The size of the largest completed section, in elements.
    largest: usize,
    /// The size of the parts that are rendered already.
    text_bytes: usize,
}

/// The separator between list elements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Separator {
    /// A comma, as in JSON.
    Comma,
    /// No separator: each part is a complete message.
    None,
}

impl Separator {
    /// Appends the separator that precedes the element at this index.
    pub(crate) fn write_before(self, index: usize, out: &mut Vec<u8>) {
        if self == Self::Comma && index > 0 {
            out.push(b',');
        }
    }
}

impl StreamedBody {
    /// Appends literal bytes.
    pub(crate) fn text(&mut self, text: impl Into<Bytes>) {
        self.rendered(0, text.into());
    }

    /// Appends elements that are rendered already.
    pub(super) fn rendered(&mut self, elements: usize, text: Bytes) {
        self.text_bytes += text.len();
        self.part(elements, move |out| out.extend_from_slice(&text));
    }

    /// Appends a part that is rendered later. `elements` estimates its cost.
    pub(crate) fn part(
        &mut self,
        elements: usize,
        write: impl FnOnce(&mut Vec<u8>) + Send + 'static,
    ) {
        self.open_chunk.push(Box::new(write));
        self.elements += elements;
        if self.elements >= CHUNK_ELEMENTS {
            self.end_chunk();
        }
    }

    /// Appends a body that was built separately.
    pub(crate) fn append(&mut self, rest: Self) {
        self.largest = self.largest.max(rest.largest);
        self.text_bytes += rest.text_bytes;
        if !rest.closed.is_empty() {
            self.end_chunk();
            self.closed.extend(rest.closed);
        }
        self.part(rest.elements, |out| rest.open_chunk.into_iter().for_each(|part| part(out)));
    }

    /// Appends a section that is expensive to build. Building starts when the response does.
    pub(crate) fn defer(&mut self, build: impl FnOnce() -> Self + Send + 'static) {
        self.end_chunk();
        self.largest = self.largest.max(CHUNKS_AHEAD * CHUNK_ELEMENTS);
        self.closed.push(Section::Deferred(Box::new(build)));
    }

    fn end_chunk(&mut self) {
        self.closed.push(Section::Chunk(std::mem::take(&mut self.open_chunk)));
        self.largest = self.largest.max(std::mem::take(&mut self.elements));
    }

    /// Returns the approximate cost of the body, in elements.
    pub(super) const fn elements(&self) -> usize {
        self.closed.len() * CHUNK_ELEMENTS + self.elements
    }

    /// Estimates the memory for the largest section and up to `others` more.
    fn footprint(&self, others: usize) -> Footprint {
        let others = others.min(self.closed.len().saturating_sub(1));
        let elements = self.largest + others * CHUNK_ELEMENTS + self.elements;
        Footprint::new(self.text_bytes + elements * ELEMENT_BYTES)
    }

    /// Builds the response. A small body is rendered immediately and gets a `Content-Length`.
    pub(crate) fn respond(self, content_type: HeaderValue) -> Response {
        let mut response = Response::default();
        *response.body_mut() = if self.closed.is_empty() {
            Body::from(self.into_bytes())
        } else {
            response.extensions_mut().insert(self.footprint(CHUNKS_AHEAD));
            // Nothing starts before the body is polled, because the response may have to wait.
            let start =
                move |_: &mut Context<'_>| self.sections().map(Section::start).collect::<Vec<_>>();
            let started = stream::once(future::lazy(start)).flat_map(stream::iter);
            let chunks = started.then(identity).flat_map(stream::iter);
            let pool = Arc::new(RenderPool::default());
            Body::from_stream(chunks.map(move |chunk| pool.submit(chunk)).buffered(CHUNKS_AHEAD))
        };
        response.headers_mut().insert(CONTENT_TYPE, content_type);
        response
    }

    /// Renders the body as one RecordIO record, which needs its length up front. `elements` is a
    /// lower bound of its size, which a deferred section does not reveal.
    pub(crate) async fn record(
        self,
        call: Option<&Call>,
        elements: usize,
    ) -> Result<Bytes, Exhausted> {
        let footprint = self.footprint(usize::MAX).max(Footprint::new(elements * ELEMENT_BYTES));
        let is_small = self.closed.is_empty();
        let job = move || proto::recordio::frame(&self.into_bytes());
        let record = async move { if is_small { job() } else { run_blocking(job).await } };
        match call {
            Some(call) => call.render(footprint, record).await,
            None => Ok(record.await),
        }
    }

    /// Renders the whole body into one buffer.
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.sections().flat_map(Section::chunks).flatten().for_each(|part| part(&mut bytes));
        bytes
    }

    fn sections(self) -> impl Iterator<Item = Section> {
        self.closed.into_iter().chain([Section::Chunk(self.open_chunk)])
    }
}

/// Starts a job on a blocking thread.
pub(crate) fn run_blocking<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> {
    let task = tokio::task::spawn_blocking(job);
    async {
        match task.await.map_err(JoinError::try_into_panic) {
            Ok(made) => made,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(Err(_)) => future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use http_body_util::BodyExt as _;
    use tokio::runtime::Builder;

    use super::*;

    fn numbers(count: usize) -> StreamedBody {
        let mut streamed = StreamedBody::default();
        streamed.text("[");
        for index in 0..count {
            streamed.part(1, move |out| {
                Separator::Comma.write_before(index, out);
                out.extend_from_slice(index.to_string().as_bytes());
            });
        }
        streamed.text("]");
        streamed
    }

    #[tokio::test]
    async fn deferred_sections_run_in_parallel_and_keep_their_order() {
        let (mut streamed, (done, is_done)) = (StreamedBody::default(), std::sync::mpsc::channel());
        streamed.defer(move || is_done.recv().map(|()| numbers(2)).unwrap());
        streamed.defer(move || done.send(()).map(|()| numbers(1)).unwrap());
        streamed.text(".");
        let sent = streamed.respond(HeaderValue::from_static("x/y")).into_body().collect().await;
        assert_eq!(sent.unwrap().to_bytes(), "[0,1][0].");
    }

    #[test]
    fn idle_client_holds_no_thread_and_few_chunks() {
        let runtime = Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        let (mut streamed, made) = (StreamedBody::default(), Arc::new(AtomicUsize::new(0)));
        for _ in 0..3 * CHUNKS_AHEAD {
            let made = Arc::clone(&made);
            streamed.part(CHUNK_ELEMENTS, move |out| {
                made.fetch_add(1, Ordering::SeqCst);
                out.push(b'.');
            });
        }
        runtime.block_on(async {
            let mut body = streamed.respond(HeaderValue::from_static("x/y")).into_body();
            body.frame().await.unwrap().unwrap();
            // The only blocking thread runs this after all submitted chunks are rendered.
            let made = run_blocking(move || made.load(Ordering::SeqCst)).await;
            assert_eq!(made, CHUNKS_AHEAD);
            assert_eq!(body.collect().await.unwrap().to_bytes().len(), 3 * CHUNKS_AHEAD - 1);
        });
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn chunks_arrive_in_order() {
        for count in [0, 1, CHUNK_ELEMENTS, CHUNK_ELEMENTS + 1, 10 * CHUNK_ELEMENTS + 7] {
            let expected: Vec<usize> = (0..count).collect();
            let response = numbers(count).respond(HeaderValue::from_static("x/y"));
            let has_length = axum::body::HttpBody::size_hint(response.body()).exact().is_some();
            assert_eq!(has_length, count < CHUNK_ELEMENTS, "{count}");
            let sent = response.into_body().collect().await.unwrap().to_bytes();
            assert_eq!(serde_json::from_slice::<Vec<usize>>(&sent).unwrap(), expected);
            assert_eq!(numbers(count).into_bytes(), sent);
        }
    }
}
