//! Routes each request to a gRPC service or the HTTP dispatcher, and moves requests that do not
//! qualify for the fast path to the general runtime.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use proto::holdfast::operator::operator_service_server::OperatorServiceServer;
use tokio::runtime::Handle as Runtime;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::server::NamedService;
use tower::Service as _;

use super::fast_path;
use crate::api::grpc::agent::Agents;
use crate::api::grpc::operator;
use crate::api::grpc::operator::Operators;
use crate::api::request::Incoming;
use crate::api::request::error::ErrorForm;
use crate::api::write::audit_buffer;
use crate::api::{App, answer, finish};
use crate::state::command::SourceAddr;

/// Everything served on the public port: the agent and operator gRPC services and the HTTP API.
/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Service {
    app: Arc<App>,
    agents: Arc<Agents>,
    operators: OperatorServiceServer<Operators>,
}

impl Service {
    pub(crate) fn new(app: Arc<App>, agents: Agents) -> Self {
        Self { operators: operator::service(Arc::clone(&app)), app, agents: Arc::new(agents) }
    }

    /// Returns the task that flushes the audit buffer to the log. It never completes.
    pub(crate) fn tell_of_refusals(&self) -> impl Future<Output = ()> + Send + use<> {
        audit_buffer::tell(Arc::clone(&self.app))
    }

    /// Handles a request from the client at `source`.
    pub(crate) async fn answer(
        mut self,
        request: http::Request<hyper::body::Incoming>,
        source: SourceAddr,
    ) -> Result<Response, Infallible> {
        let path = request.uri().path();
        let is_of_operators = is_of::<OperatorServiceServer<Operators>>(path);
        if !is_of_operators && !is_of::<Agents>(path) {
            return Ok(answer(&self.app, Incoming::new(request.map(Body::new), source)).await);
        }
        let mut request = request;
        request.extensions_mut().insert(source);
        Ok(match is_of_operators {
            true => self.operators.call(request).await?.map(Body::new),
            false => self.agents.answer(request).await,
        })
    }

    /// Handles a request that arrived on the leader's runtime. A mutating call runs here. Anything
    /// else may have a large or endless response, so it runs on `others`, and `should_move` signals
    /// that the connection should follow.
    pub(super) async fn answer_call(
        self,
        request: http::Request<hyper::body::Incoming>,
        source: SourceAddr,
        others: Runtime,
        is_misplaced: CancellationToken,
    ) -> Result<Response, Infallible> {
        // Rare futures are boxed to keep this one small.
        if !fast_path::may_be(&request) {
            is_misplaced.cancel();
            return Box::pin(elsewhere(self.answer(request, source), &others)).await;
        }
        let mut incoming = Incoming::new(request.map(Body::new), source);
        match fast_path::call(&self.app, &mut incoming).await {
            Some((kind, call)) => {
                let form = ErrorForm::of(incoming.headers());
                let outcome = fast_path::answer(&self.app, &mut incoming, kind, call).await;
                if outcome.is_err() {
                    self.app.refusals.note(&incoming, outcome.as_ref().err());
                }
                Ok(finish(&self.app, form, outcome))
            }
            None => {
                is_misplaced.cancel();
                let app = self.app;
                let answering = async move { Ok(answer(&app, incoming).await) };
                Box::pin(elsewhere(answering, &others)).await
            }
        }
    }
}

/// Runs a job on another runtime. Dropping the future aborts the job.
async fn elsewhere<T: Send + 'static>(
    job: impl Future<Output = T> + Send + 'static,
    runtime: &Runtime,
) -> T {
    let mut jobs = JoinSet::new();
    jobs.spawn_on(job, runtime);
    match jobs.join_next().await.expect("one job was spawned") {
        Ok(done) => done,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The other runtime has shut down, so the process is exiting.
            Err(_) => std::future::pending().await,
        },
    }
}

/// Whether a path belongs to a gRPC service.
fn is_of<S: NamedService>(path: &str) -> bool {
    let rest = path.strip_prefix('/').and_then(|rest| rest.strip_prefix(S::NAME));
    rest.is_some_and(|rest| rest.starts_with('/'))
}
