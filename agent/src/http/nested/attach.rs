//! Streams a nested container's input and output as `ProcessIO` records in RecordIO framing.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response as Answer};
use edge::auth::Action;
use edge::capacity;
use edge::media::{self, Media};
use edge::timeouts::{BODY_TIME_MAX, BODY_TIMEOUT_MESSAGE};
use futures::{Stream, StreamExt as _, stream};
use prost::Message as _;
use proto::mesos::v1;
use proto::mesos::v1::agent::call::{AttachContainerInput, NestedContainer, Type};
use proto::mesos::v1::agent::process_io::{self, Control, Data, control, data};
use proto::mesos::v1::agent::{Call, ProcessIo};
use proto::{json, recordio};
use tokio::time::timeout;

use super::{Caller, Outcome, Request, invalid};
use crate::exec::nested::{self, Chunk, Input, Session, Subscription, WindowSize};
use crate::http::api::{bad_request, decode, not_acceptable};
use crate::http::{Server, plain};

const RECORDIO: &str = "application/recordio";
const MESSAGE_ACCEPT: HeaderName = HeaderName::from_static("message-accept");
const MESSAGE_CONTENT_TYPE: HeaderName = HeaderName::from_static("message-content-type");
/// Time without output after which a heartbeat is sent.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum size of an input record.
const RECORD_BYTES_MAX: usize = 4 << 20;

/// Returns whether the request body is a stream of records.
pub(in crate::http) fn is_streamed(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|media| media == RECORDIO)
}

/// Returns the values of one header under the name of another.
fn renamed(headers: &HeaderMap, from: &HeaderName, to: &HeaderName) -> HeaderMap {
    headers.get_all(from).iter().map(|value| (to.clone(), value.clone())).collect()
}

/// The encoding of a streamed response. Its body is RecordIO under either content type.
#[derive(Debug, Clone, Copy)]
pub(super) struct Framing {
    media: Media,
    /// Whether the client asked for `application/recordio`.
    is_declared: bool,
}

impl Framing {
    pub(super) fn of(headers: &HeaderMap) -> Result<Self, Box<Answer>> {
        let is_recordio =
            |value: &HeaderValue| value.to_str().is_ok_and(|it| it.contains(RECORDIO));
        let is_declared = headers.get_all(ACCEPT).iter().any(is_recordio);
        let media = if is_declared {
            media::of_response(&renamed(headers, &MESSAGE_ACCEPT, &ACCEPT))
        } else {
            media::of_response(headers)
        };
        Ok(Self { media: media.ok_or_else(not_acceptable)?, is_declared })
    }

    fn respond(self, messages: impl Stream<Item = ProcessIo> + Send + 'static) -> Answer {
        let records = messages.map(move |message| {
            Ok::<_, Infallible>(recordio::frame(&match self.media {
                Media::Json => json::encode(&message),
                Media::Protobuf => message.encode_to_vec(),
            }))
        });
        let body = Body::from_stream(records);
        if self.is_declared {
            let outer = (CONTENT_TYPE, HeaderValue::from_static(RECORDIO));
            ([outer, (MESSAGE_CONTENT_TYPE, self.media.header())], body).into_response()
        } else {
            ([(CONTENT_TYPE, self.media.header())], body).into_response()
        }
    }
}

/// Streams a session's output. A closed connection drops the stream, and with it the session.
pub(super) fn stream_session(framing: Framing, session: Session) -> Answer {
    framing.respond(stream::unfold(session, |mut session| async {
        Some((next_message(&mut session.output).await?, session))
    }))
}

/// ATTACH_CONTAINER_OUTPUT.
pub(super) fn output(request: Request<'_>, argument: Option<NestedContainer>) -> Outcome {
    let framing = Framing::of(request.headers)?;
    let container =
        request.find(&request.argument(argument)?.container_id, Action::AttachOutput)?;
    let output = container.subscribe().ok_or_else(|| {
        plain(StatusCode::TOO_MANY_REQUESTS, "Too many clients are attached to this output")
    })?;
    Ok(framing.respond(stream::unfold(output, |mut output| async {
        Some((next_message(&mut output).await?, output))
    })))
}

async fn next_message(output: &mut Subscription) -> Option<ProcessIo> {
    let mut message = ProcessIo::default();
    if let Ok(chunk) = timeout(HEARTBEAT_INTERVAL, output.next()).await {
        let Chunk { stream, bytes } = chunk?;
        let kind = match stream {
            nested::Stream::Stdout => data::Type::Stdout,
            nested::Stream::Stderr => data::Type::Stderr,
        };
        message.set_type(process_io::Type::Data);
        message.data = Some(Data { r#type: Some(kind.into()), data: Some(bytes) });
    } else {
        let nanoseconds = i64::try_from(HEARTBEAT_INTERVAL.as_nanos()).unwrap_or(i64::MAX);
        message.set_type(process_io::Type::Control);
        message.control = Some(Control {
            r#type: Some(control::Type::Heartbeat.into()),
            tty_info: None,
            heartbeat: Some(control::Heartbeat {
                interval: Some(v1::DurationInfo { nanoseconds }),
            }),
        });
    }
    Some(message)
}

/// The calls in a streamed request.
struct Records {
    body: BodyDataStream,
    decoder: recordio::Decoder,
    /// The records that the latest chunk of the body completed.
    decoded: VecDeque<Bytes>,
    /// The content type of each record.
    headers: HeaderMap,
}

impl Records {
    async fn next(&mut self) -> Result<Option<AttachContainerInput>, Box<Answer>> {
        let malformed = |reason: &dyn std::fmt::Display| {
            Box::new(bad_request(format!("Failed to read the streamed request: {reason}")))
        };
        let record = loop {
            if let Some(record) = self.decoded.pop_front() {
                break record;
            }
            let chunk = match self.body.next().await {
                Some(chunk) => chunk.map_err(|error| malformed(&error))?,
                None if self.decoder.is_between_records() => return Ok(None),
                None => return Err(malformed(&"it ends inside a record")),
            };
            self.decoded = self.decoder.push(&chunk).map_err(|error| malformed(&error))?.into();
        };
        let call: Call = decode(&self.headers, &record)?;
        if call.r#type() != Type::AttachContainerInput {
            let text = "Only ATTACH_CONTAINER_INPUT can be sent as application/recordio";
            return Err(plain(StatusCode::UNSUPPORTED_MEDIA_TYPE, text).into());
        }
        let missing = || invalid("Expecting 'attach_container_input' to be present");
        call.attach_container_input.map(Some).ok_or_else(missing)
    }
}

/// ATTACH_CONTAINER_INPUT. It answers when the request or the container has ended.
pub(in crate::http) async fn input(
    server: &Server,
    caller: Caller<'_>,
    Parts { headers, extensions, .. }: &Parts,
    body: Body,
) -> Outcome {
    if !headers.contains_key(MESSAGE_CONTENT_TYPE) {
        return Err(bad_request("Expecting 'Message-Content-Type' for a streamed request").into());
    }
    let mut records = Records {
        body: body.into_data_stream(),
        decoder: recordio::Decoder::new(RECORD_BYTES_MAX),
        decoded: VecDeque::new(),
        headers: renamed(headers, &MESSAGE_CONTENT_TYPE, &CONTENT_TYPE),
    };
    let first = timeout(BODY_TIME_MAX, records.next()).await;
    let first = first.map_err(|_| bad_request(BODY_TIMEOUT_MESSAGE))??;
    let id = first.and_then(|first| first.container_id);
    let id = id.ok_or_else(|| invalid("Expecting 'container_id' in the first record"))?;
    let request = Request { server, caller, headers, kind: Type::AttachContainerInput, peer: None };
    let container = request.find(&id, Action::AttachInput)?;
    let Ok(mut input) = container.input.try_lock() else {
        // The agent takes the lock too, to close the input of a container that has ended.
        if !container.is_running() {
            return Ok(StatusCode::OK.into_response());
        }
        let text = "Multiple input connections are not allowed";
        return Err(plain(StatusCode::CONFLICT, text).into());
    };
    // A container has one such stream, which may last as long as the container.
    if let Some(call) = capacity::Call::of(extensions) {
        call.release_body();
    }
    let forward = async {
        while let Some(record) = records.next().await? {
            let missing = || invalid("Expecting 'process_io' after the first record");
            deliver(record.process_io.ok_or_else(missing)?, &mut input).await?;
        }
        Ok::<_, Box<Answer>>(())
    };
    tokio::select! {
        forwarded = forward => forwarded?,
        _ = container.wait() => {}
    }
    Ok(StatusCode::OK.into_response())
}

async fn deliver(message: ProcessIo, input: &mut Option<Input>) -> Result<(), Box<Answer>> {
    match (message.r#type(), message.data, message.control) {
        (process_io::Type::Data, Some(data), _) if data.r#type() == data::Type::Stdin => {
            let Some(open) = input.as_ref() else { return Ok(()) };
            let bytes = data.data.unwrap_or_default();
            // Empty data is the end of input, and a failure means that the command has closed it.
            let is_closed = bytes.is_empty() || open.write(&bytes).await.is_err();
            if is_closed && !open.is_terminal {
                *input = None;
            }
            Ok(())
        }
        (process_io::Type::Control, _, Some(control)) => match control.r#type() {
            control::Type::Heartbeat => Ok(()),
            control::Type::TtyInfo => {
                let size = control.tty_info.as_ref().map(window_size).transpose()?.flatten();
                let size = size.ok_or_else(|| invalid("Expecting 'tty_info.window_size'"))?;
                let terminal = input.as_ref().filter(|input| input.is_terminal);
                let failure = |error| bad_request(format!("Cannot resize the terminal: {error}"));
                Ok(terminal.map_or(Ok(()), |terminal| terminal.resize(size)).map_err(failure)?)
            }
            control::Type::Unknown => Err(invalid("Expecting 'control.type' to be present")),
        },
        _ => Err(invalid("Expecting 'process_io' to be CONTROL, or DATA of type STDIN")),
    }
}

pub(super) fn window_size(tty: &v1::TtyInfo) -> Result<Option<WindowSize>, Box<Answer>> {
    let Some(v1::tty_info::WindowSize { rows, columns }) = tty.window_size else { return Ok(None) };
    match (rows.try_into(), columns.try_into()) {
        (Ok(rows), Ok(columns)) => Ok(Some(WindowSize { rows, columns })),
        _ => Err(invalid(&format!("The window has {rows} by {columns} cells, over {}", u16::MAX))),
    }
}
