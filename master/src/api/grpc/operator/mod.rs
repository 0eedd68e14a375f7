//! `OperatorService.Execute`: many operator calls on one stream. Each call takes the same path as
//! its HTTP equivalent. This file limits the calls in flight, and `wire.rs` converts the messages.

mod wire;

use std::pin::Pin;
use std::sync::Arc;

use axum::body::Body;
use edge::capacity;
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt as _, Stream, StreamExt as _, future};
use http::Request;
use prost::Message as _;
use proto::holdfast::operator::answer::Outcome as Answered;
use proto::holdfast::operator::call::What;
use proto::holdfast::operator::operator_service_server::{OperatorService, OperatorServiceServer};
use proto::holdfast::operator::{Answer, Call, ExecuteRequest, ExecuteResponse};
use resources::types::id::Principal;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Response, Status, Streaming};

use crate::api::app::App;
use crate::api::grpc::agent;
use crate::api::grpc::agent::{LEADER, authorization, unauthenticated};
use crate::api::request::error::ApiError;
use crate::api::request::redirect::{LEADER_WAIT_MAX, LeaderLocation};
use crate::api::request::{ApiRequest, BODY_BYTES_MAX};
use crate::api::write::execute;
use crate::auth::Realm;
use crate::state::command::SourceAddr;

/// The stream is not read while this many of its calls are in flight.
const CALLS_IN_FLIGHT_MAX: usize = 1_024;
/// The maximum number of calls in one message.
const CALLS_MAX: usize = 1_024;
/// The maximum number of response messages buffered for a client.
const RESPONSES_BUFFERED_MAX: usize = 8;

/// Creates the operator gRPC service.
pub(crate) fn service(app: Arc<App>) -> OperatorServiceServer<OperatorGrpcService> {
    OperatorServiceServer::new(OperatorGrpcService { app })
        .max_decoding_message_size(BODY_BYTES_MAX)
        .max_encoding_message_size(BODY_BYTES_MAX)
}

/// The implementation of `holdfast.operator.OperatorService`.
pub(crate) struct OperatorGrpcService {
    app: Arc<App>,
}

impl OperatorGrpcService {
    async fn authenticate(
        &self,
        header: Option<String>,
        source: &SourceAddr,
    ) -> Result<Option<Principal>, Status> {
        let principal =
            self.app.config.authenticator.http(Realm::Readwrite, header.as_deref()).await;
        principal.map_err(|_| {
            let failure = ApiError::Unauthenticated(Realm::Readwrite);
            self.app.audit_buffer.record_call(&Caller::new(None, source).plain, EXECUTE, &failure);
            unauthenticated()
        })
    }
}

#[tonic::async_trait]
impl OperatorService for OperatorGrpcService {
    type ExecuteStream = Pin<Box<dyn Stream<Item = Result<ExecuteResponse, Status>> + Send>>;

    async fn execute(
        &self,
        request: tonic::Request<Streaming<ExecuteRequest>>,
    ) -> Result<Response<Self::ExecuteStream>, Status> {
        let source = agent::source(request.extensions());
        let principal = self.authenticate(authorization(request.metadata())?, &source).await?;
        self.app.check_not_suspended(principal.as_ref()).map_err(Status::permission_denied)?;
        let location = self.app.leader_watch.leader_location();
        if !matches!(location, LeaderLocation::Local(_)) {
            return Err(not_leader_status(&location));
        }
        let caller = Caller::new(principal.as_ref(), &source);
        let (answers, responses) = mpsc::channel(RESPONSES_BUFFERED_MAX);
        let capacity = capacity::Call::of(request.extensions()).cloned();
        let serving = serve(Arc::clone(&self.app), caller, capacity, request.into_inner(), answers);
        // The response stream drives `serve`, so it stops with the connection and pauses while the
        // client does not read.
        let serving = stream::once(serving).filter_map(|()| future::ready(None));
        Ok(Response::new(Box::pin(stream::select(ReceiverStream::new(responses), serving))))
    }
}

/// The caller as synthetic HTTP requests, with and without `?force=true`.
struct Caller {
    plain: ApiRequest,
    forced: ApiRequest,
}

impl Caller {
    fn new(principal: Option<&Principal>, source: &SourceAddr) -> Self {
        let api_request = |uri: &'static str| {
            let mut request = Request::new(Body::empty());
            *request.uri_mut() = http::Uri::from_static(uri);
            let mut api_request = ApiRequest::new(request, source.clone());
            api_request.principal = principal.cloned();
            api_request
        };
        Self { plain: api_request("/api/v1"), forced: api_request("/api/v1?force=true") }
    }
}

/// The audit log's name for a call that could not be decoded.
const EXECUTE: &str = "OperatorService.Execute";

type ResponseSender = mpsc::Sender<Result<ExecuteResponse, Status>>;

/// Serves a stream until the client finishes or this master loses leadership. Every call already
/// read gets its response first.
async fn serve(
    app: Arc<App>,
    caller: Caller,
    capacity: Option<capacity::Call>,
    mut inbound: Streaming<ExecuteRequest>,
    answers: ResponseSender,
) {
    let mut in_flight = FuturesUnordered::new();
    let mut end = None;
    let term_ended = app.leader_watch.changed();
    let mut term_ended = std::pin::pin!(term_ended);
    loop {
        let has_capacity = end.is_none() && in_flight.len() < CALLS_IN_FLIGHT_MAX;
        // All branches are cancel-safe: a partly received message stays in the stream.
        tokio::select! {
            Some(answer) = in_flight.next() => {
                let mut ready = vec![answer];
                while let Some(Some(answer)) = in_flight.next().now_or_never() {
                    ready.push(answer);
                }
                if answers.send(Ok(ExecuteResponse { answers: ready })).await.is_err() {
                    return;
                }
            }
            message = inbound.message(), if has_capacity => {
                match message {
                    Ok(Some(ExecuteRequest { calls })) if calls.len() > CALLS_MAX => {
                        end = Some(Some(Status::invalid_argument(format!(
                            "a message has at most {CALLS_MAX} calls, found {}", calls.len()
                        ))));
                    }
                    Ok(Some(message)) => {
                        let bytes = message.encoded_len();
                        let lease = Arc::new(capacity.as_ref().map(|it| it.count_decoded(bytes)));
                        in_flight.extend(message.calls.into_iter().map(|call| {
                            let lease = Arc::clone(&lease);
                            execute_call(&app, &caller, call).inspect(move |_| drop(lease))
                        }));
                    }
                    Ok(None) => end = Some(None),
                    Err(status) => {
                        tracing::debug!(%status, "operator stream failed");
                        // A client that is still there learns why, e.g. which limit it exceeded.
                        let refusal = capacity.as_ref().and_then(|it| it.check().err());
                        let refusal = refusal.map(|it| Status::unavailable(it.to_string()));
                        end = Some(refusal.or(Some(status)));
                    }
                }
            }
            () = term_ended.as_mut(), if end.is_none() => {
                end = Some(Some(leader_changed_status(&app).await));
            }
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
async fn leader_changed_status(app: &App) -> Status {
    let next =
        app.leader_watch.wait_for_leader(None, tokio::time::Instant::now() + LEADER_WAIT_MAX).await;
    not_leader_status(&next.unwrap_or(LeaderLocation::Unknown))
}

fn not_leader_status(location: &LeaderLocation) -> Status {
    match location {
        // This master was re-elected, so the client reconnects here.
        LeaderLocation::Local(_) => Status::unavailable("the term has ended"),
        LeaderLocation::Unknown => Status::unavailable("no leader elected"),
        LeaderLocation::Remote(advertise) => {
            let mut status = Status::unavailable(format!("the leader is at {advertise}"));
            if let Ok(leader) = MetadataValue::try_from(advertise.as_str()) {
                status.metadata_mut().insert(LEADER, leader);
            }
            status
        }
    }
}

/// Executes one call.
async fn execute_call(app: &App, caller: &Caller, mut call: Call) -> Answer {
    let tag = call.tag;
    let api_request = if call.force { &caller.forced } else { &caller.plain };
    let outcome = match call.what.take() {
        Some(What::Operation(operation)) => {
            execute_operation(app, api_request, &call, operation).await
        }
        Some(What::Transaction(all)) => {
            execute_transaction(app, api_request, &call, all.operations).await
        }
        None => Err(ApiError::bad_request("Expecting 'operation' or 'transaction' to be present")),
    };
    let outcome = outcome.unwrap_or_else(|failure| {
        if let ApiError::Internal(reason) = &failure {
            tracing::error!(reason, "call failed with an internal error");
        }
        Answered::Refused(wire::refused(&failure))
    });
    app.counters.count(wire::status(&outcome));
    Answer { tag, outcome: Some(outcome) }
}

async fn execute_operation(
    app: &App,
    api_request: &ApiRequest,
    call: &Call,
    operation: proto::holdfast::operator::Operation,
) -> Result<Answered, ApiError> {
    let audit = |failure: &ApiError| app.audit_buffer.record_call(api_request, EXECUTE, failure);
    let mut options = wire::options(call).inspect_err(audit)?;
    let target = wire::decode_operation(operation).inspect_err(audit)?;
    options.if_version = wire::only_version(call, &target.0).inspect_err(audit)?;
    wire::outcome(execute::operate(app, api_request, options, target).await?).await
}

async fn execute_transaction(
    app: &App,
    api_request: &ApiRequest,
    call: &Call,
    operations: Vec<proto::holdfast::operator::Operation>,
) -> Result<Answered, ApiError> {
    let audit = |failure: &ApiError| app.audit_buffer.record_call(api_request, EXECUTE, failure);
    let options = wire::options(call).inspect_err(audit)?;
    let if_versions = wire::versions(call).inspect_err(audit)?;
    let operations = wire::decode_operations(operations).inspect_err(audit)?;
    wire::outcome(execute::transact(app, api_request, options, if_versions, operations).await?)
        .await
}
