//! `OperatorService.Execute`: many operator calls on one stream. Each call takes the same path as
//! its HTTP equivalent. This file limits the calls in flight, and `wire.rs` converts the messages.

mod wire;

use std::pin::Pin;
use std::sync::Arc;

use axum::body::Body;
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt as _, Stream, StreamExt as _, future};
use http::Request;
use proto::holdfast::operator::answer::Outcome as Answered;
use proto::holdfast::operator::call::What;
use proto::holdfast::operator::operator_service_server::{OperatorService, OperatorServiceServer};
use proto::holdfast::operator::{Answer, Call, ExecuteRequest, ExecuteResponse};
use resources::types::id::Principal;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Response, Status, Streaming};

use crate::api::App;
use crate::api::grpc::agent;
use crate::api::grpc::agent::{LEADER, authorization, unauthenticated};
use crate::api::request::error::Failure;
use crate::api::request::redirect::{HOLD_MAX, Standing};
use crate::api::request::{BODY_BYTES_MAX, Incoming};
use crate::api::write::execute;
use crate::api::write::execute::Outcome;
use crate::auth::Realm;
use crate::state::command::SourceAddr;

/// The stream is not read while this many of its calls are in flight.
const CALLS_UNDER_WAY_MAX: usize = 1_024;
/// The maximum number of calls in one message.
const CALLS_MAX: usize = 1_024;
/// The maximum number of response messages buffered for a client.
const ANSWERS_WAITING_MAX: usize = 8;

/// Creates the operator gRPC service.
pub(crate) fn service(app: Arc<App>) -> OperatorServiceServer<Operators> {
    OperatorServiceServer::new(Operators { app })
        .max_decoding_message_size(BODY_BYTES_MAX)
        .max_encoding_message_size(BODY_BYTES_MAX)
}

/// The implementation of `holdfast.operator.OperatorService`.
pub(crate) struct Operators {
    app: Arc<App>,
}

impl Operators {
    async fn authenticate(
        &self,
        header: Option<String>,
        source: &SourceAddr,
    ) -> Result<Option<Principal>, Status> {
        let known = self.app.config.authenticator.http(Realm::Readwrite, header.as_deref()).await;
        known.map_err(|_| {
            let failure = Failure::Unauthenticated(Realm::Readwrite);
            self.app.refusals.note_call(&Caller::new(None, source).plain, EXECUTE, &failure);
            unauthenticated()
        })
    }
}

#[tonic::async_trait]
impl OperatorService for Operators {
    type ExecuteStream = Pin<Box<dyn Stream<Item = Result<ExecuteResponse, Status>> + Send>>;

    async fn execute(
        &self,
        request: tonic::Request<Streaming<ExecuteRequest>>,
    ) -> Result<Response<Self::ExecuteStream>, Status> {
        let source = agent::source(request.extensions());
        let principal = self.authenticate(authorization(request.metadata())?, &source).await?;
        let standing = self.app.gate.standing();
        if !matches!(standing, Standing::Here(_)) {
            return Err(not_leading(&standing));
        }
        let caller = Caller::new(principal.as_ref(), &source);
        let (answers, answered) = mpsc::channel(ANSWERS_WAITING_MAX);
        let serving = serve(Arc::clone(&self.app), caller, request.into_inner(), answers);
        // The response stream drives `serve`, so it stops with the connection and pauses while the
        // client does not read.
        let serving = stream::once(serving).filter_map(|()| future::ready(None));
        Ok(Response::new(Box::pin(stream::select(ReceiverStream::new(answered), serving))))
    }
}

/// The caller as synthetic HTTP requests, with and without `?force=true`.
struct Caller {
    plain: Incoming,
    forcing: Incoming,
}

impl Caller {
    fn new(principal: Option<&Principal>, source: &SourceAddr) -> Self {
        let incoming = |uri: &'static str| {
            let mut request = Request::new(Body::empty());
            *request.uri_mut() = http::Uri::from_static(uri);
            let mut incoming = Incoming::new(request, source.clone());
            incoming.principal = principal.cloned();
            incoming
        };
        Self { plain: incoming("/api/v1"), forcing: incoming("/api/v1?force=true") }
    }
}

/// The audit log's name for a call that could not be decoded.
const EXECUTE: &str = "OperatorService.Execute";

type Answers = mpsc::Sender<Result<ExecuteResponse, Status>>;

/// Serves a stream until the client finishes or this master loses leadership. Every call already
/// read gets its response first.
async fn serve(
    app: Arc<App>,
    caller: Caller,
    mut inbound: Streaming<ExecuteRequest>,
    answers: Answers,
) {
    let mut under_way = FuturesUnordered::new();
    let mut end = None;
    let lost = app.gate.lost();
    let mut lost = std::pin::pin!(lost);
    loop {
        let has_room = end.is_none() && under_way.len() < CALLS_UNDER_WAY_MAX;
        // All branches are cancel-safe: a partly received message stays in the stream.
        tokio::select! {
            Some(answer) = under_way.next() => {
                let mut ready = vec![answer];
                while let Some(Some(answer)) = under_way.next().now_or_never() {
                    ready.push(answer);
                }
                if answers.send(Ok(ExecuteResponse { answers: ready })).await.is_err() {
                    return;
                }
            }
            message = inbound.message(), if has_room => {
                match message {
                    Ok(Some(ExecuteRequest { calls })) if calls.len() > CALLS_MAX => {
                        end = Some(Some(Status::invalid_argument(format!(
                            "a message has at most {CALLS_MAX} calls, found {}", calls.len()
                        ))));
                    }
                    Ok(Some(ExecuteRequest { calls })) => {
                        under_way.extend(calls.into_iter().map(|call| answer(&app, &caller, call)));
                    }
                    Ok(None) => end = Some(None),
                    Err(status) => {
                        tracing::debug!(%status, "operator stream failed");
                        // A client that is still there learns why, e.g. which limit it exceeded.
                        end = Some(Some(status));
                    }
                }
            }
            () = lost.as_mut(), if end.is_none() => end = Some(Some(moved(&app).await)),
            else => break,
        }
    }
    if let Some(Some(status)) = end {
        // The client may have disconnected.
        let _ = answers.send(Err(status)).await;
    }
}

/// Returns the closing status after a leadership change, waiting briefly for the new leader's
/// address.
async fn moved(app: &App) -> Status {
    let next = app.gate.hold(None, tokio::time::Instant::now() + HOLD_MAX).await;
    not_leading(&next.unwrap_or(Standing::Nowhere))
}

fn not_leading(standing: &Standing) -> Status {
    match standing {
        // This master was re-elected, so the client reconnects here.
        Standing::Here(_) => Status::unavailable("the term has ended"),
        Standing::Nowhere => Status::unavailable("no leader elected"),
        Standing::Elsewhere(advertise) => {
            let mut status = Status::unavailable(format!("the leader is at {advertise}"));
            if let Ok(leader) = MetadataValue::try_from(advertise.as_str()) {
                status.metadata_mut().insert(LEADER, leader);
            }
            status
        }
    }
}

/// Executes one call.
async fn answer(app: &App, caller: &Caller, mut call: Call) -> Answer {
    let tag = call.tag;
    let incoming = if call.force { &caller.forcing } else { &caller.plain };
    let outcome = match call.what.take() {
        Some(What::Operation(operation)) => one(app, incoming, &call, operation).await,
        Some(What::Transaction(all)) => several(app, incoming, &call, all.operations).await,
        None => Err(Failure::bad_request("Expecting 'operation' or 'transaction' to be present")),
    };
    let outcome = outcome.unwrap_or_else(|failure| {
        if let Failure::Internal(reason) = &failure {
            tracing::error!(reason, "call failed with an internal error");
        }
        Answered::Refused(wire::refused(&failure))
    });
    app.counters.count(wire::status(&outcome));
    Answer { tag, outcome: Some(outcome) }
}

async fn one(
    app: &App,
    incoming: &Incoming,
    call: &Call,
    operation: proto::holdfast::operator::Operation,
) -> Result<Answered, Failure> {
    let note = |failure: &Failure| app.refusals.note_call(incoming, EXECUTE, failure);
    let mut options = wire::options(call).inspect_err(note)?;
    let asked = wire::asked(operation).inspect_err(note)?;
    options.if_version = wire::only_version(call, &asked.0).inspect_err(note)?;
    match execute::operate(app, incoming, options, asked).await? {
        Outcome::Accepted(accepted) => Ok(Answered::Accepted(wire::accepted(accepted))),
        Outcome::DryRun(response) => wire::dry_run(response).await,
    }
}

async fn several(
    app: &App,
    incoming: &Incoming,
    call: &Call,
    operations: Vec<proto::holdfast::operator::Operation>,
) -> Result<Answered, Failure> {
    let note = |failure: &Failure| app.refusals.note_call(incoming, EXECUTE, failure);
    let options = wire::options(call).inspect_err(note)?;
    let if_versions = wire::versions(call).inspect_err(note)?;
    let operations = wire::members(operations).inspect_err(note)?;
    match execute::transact(app, incoming, options, if_versions, operations).await? {
        Outcome::Accepted(accepted) => Ok(Answered::Transaction(wire::transacted(accepted))),
        Outcome::DryRun(response) => wire::dry_run(response).await,
    }
}
