//! Routes each request to a gRPC service or the HTTP dispatcher, and moves requests that do not
//! qualify for the fast path to the general runtime.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use edge::capacity::{Call, Upload};
use proto::holdfast::agent::name_service_server::NameServiceServer;
use proto::holdfast::agent::principal_service_server::PrincipalServiceServer;
use proto::holdfast::agent::record_service_server::RecordServiceServer;
use proto::holdfast::agent::secret_service_server::SecretServiceServer;
use proto::holdfast::operator::operator_service_server::OperatorServiceServer;
use tonic::server::NamedService;
use tower::Service as _;

use super::fast_path;
use super::placement::Placement;
use super::web::{self, WebUi};
use crate::api::app::App;
use crate::api::grpc::agent::AgentGrpcService;
use crate::api::grpc::agent::names::NameGrpcService;
use crate::api::grpc::operator;
use crate::api::grpc::operator::OperatorGrpcService;
use crate::api::grpc::principals::{self, PrincipalGrpcService};
use crate::api::grpc::reflection;
use crate::api::grpc::secrets::SecretGrpcService;
use crate::api::request::ApiRequest;
use crate::api::request::error::{ApiError, ErrorFormat};
use crate::api::request::forward::source::Peer;
use crate::api::request::redirect::LeaderLocation;
use crate::api::scheduler::v0::Drivers;
use crate::api::{finish, handle_request};
use crate::auth::Revocation;
use crate::state::command::SourceAddr;

/// A request for secrets has two ids, and is decoded before its caller is known.
const SECRETS_REQUEST_BYTES_MAX: usize = 4 << 10;

/// Everything served on the public port: the agent and operator gRPC services and the HTTP API.
/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Service {
    pub(super) app: Arc<App>,
    agents: Arc<AgentGrpcService>,
    names: NameServiceServer<NameGrpcService>,
    pub(super) drivers: Arc<Drivers>,
    operators: OperatorServiceServer<OperatorGrpcService>,
    secrets: SecretServiceServer<SecretGrpcService>,
    ui: Option<WebUi>,
}

impl Service {
    pub(crate) fn new(app: Arc<App>, agents: AgentGrpcService) -> Self {
        Self {
            names: NameServiceServer::new(agents.name_service()),
            secrets: SecretServiceServer::new(SecretGrpcService {
                app: Arc::clone(&app),
                tokens: Arc::clone(&agents.tokens),
            })
            .max_decoding_message_size(SECRETS_REQUEST_BYTES_MAX),
            drivers: Drivers::new(Arc::clone(&app)),
            operators: operator::service(Arc::clone(&app)),
            app,
            agents: Arc::new(agents),
            ui: None,
        }
    }

    pub(crate) fn with_ui(self, ui: Option<WebUi>) -> Self {
        Self { ui, ..self }
    }

    /// Returns whether connections may move to the leader's runtime.
    pub(super) fn has_fast_path(&self) -> bool {
        !self.app.handle.is_loop_stalled()
    }

    /// Tells other masters from clients by the certificate of a connection.
    pub(super) fn identify(&self, stream: &tls::Stream) -> Peer {
        if !self.app.config.identities.requires_agent_certs {
            return Peer::Unverified;
        }
        if stream.leaf().is_none_or(|it| it.holder == tls::join::Holder::Agent) {
            return Peer::Client;
        }
        let members = self.app.handle.members();
        let mut addresses = members.iter().flat_map(|it| it.advertise.iter().chain([&it.address]));
        if addresses.any(|it| stream.names_host(tls::host(it))) {
            Peer::Master
        } else {
            Peer::Client
        }
    }

    /// Handles a request from the client at `source`.
    pub(crate) async fn handle(
        mut self,
        request: http::Request<Body>,
        source: SourceAddr,
    ) -> Result<Response, Infallible> {
        if edge::auth::cross_site::is_refused(&request) {
            let request = ApiRequest::new(request, source);
            return Ok(Box::pin(web::refuse(&self.app, request)).await);
        }
        let path = request.uri().path();
        if let Some(ui) = self.ui.as_ref().filter(|_| web::is_ui_path(path)) {
            return Ok(ui(request, web::local_api(self.app, source)).await);
        }
        if is_service_path::<NameServiceServer<NameGrpcService>>(path) {
            let mut request = request;
            request.extensions_mut().insert(source);
            return Ok(self.names.call(request).await?.map(Body::new));
        }
        if is_service_path::<RecordServiceServer<AgentGrpcService>>(path) {
            let mut request = request;
            request.extensions_mut().insert(source);
            let mut service = RecordServiceServer::from_arc(self.agents);
            return Ok(service.call(request).await?.map(Body::new));
        }
        if is_service_path::<SecretServiceServer<SecretGrpcService>>(path) {
            return Ok(self.secrets.call(request).await?.map(Body::new));
        }
        if is_service_path::<PrincipalServiceServer<PrincipalGrpcService>>(path) {
            let mut service = principals::service(self.app, Arc::clone(&self.agents.tokens));
            return Ok(service.call(request).await?.map(Body::new));
        }
        if path.starts_with(reflection::PATH_PREFIX) {
            return reflection::call(request).await;
        }
        let is_operator_call = is_service_path::<OperatorServiceServer<OperatorGrpcService>>(path);
        if !is_operator_call && !is_service_path::<AgentGrpcService>(path) {
            return Ok(handle_request(&self.app, ApiRequest::new(request, source)).await);
        }
        let mut request = request;
        request.extensions_mut().insert(source);
        Ok(if is_operator_call {
            let revocation = self.app.revocation(request.headers());
            Revocation::limit(revocation, self.operators.call(request).await?.map(Body::new))
        } else {
            self.agents.handle_request(request).await
        })
    }

    /// Handles a request whose head qualifies for the fast path. Only a mutating call runs here.
    pub(super) async fn handle_fast_path(
        &self,
        request: http::Request<Body>,
        source: SourceAddr,
        placement: &Placement,
        capacity: &Call,
    ) -> Response {
        // Rare futures are boxed to keep this one small.
        let mut request = ApiRequest::new(request, source);
        if !fast_path::decode_mutating(&mut request).await {
            request.head.extensions.insert(capacity.clone());
            let app = Arc::clone(&self.app);
            let job = async move { handle_request(&app, request).await };
            return placement.run_general(Box::pin(job)).await;
        }
        if matches!(self.app.leader_watch.leader_location(), LeaderLocation::Local(_))
            && let Some((kind, call)) = request.call.take()
        {
            let error_format = ErrorFormat::of(request.headers());
            let outcome = fast_path::execute(&self.app, &mut request, kind, call).await;
            if !matches!(outcome, Err(ApiError::Redirect { .. })) {
                if outcome.is_err() {
                    self.app.audit_buffer.record(&request, outcome.as_ref().err());
                }
                return finish(&self.app, error_format, outcome);
            }
        }
        // This master does not lead, so it redirects or forwards the call.
        Box::pin(handle_request(&self.app, request)).await
    }
}

/// Returns how the handler of a path reads its body.
pub(super) fn upload(path: &str) -> Upload {
    if is_service_path::<AgentGrpcService>(path) {
        Upload::Agent
    } else if path.starts_with("/holdfast.") || path.starts_with(reflection::PATH_PREFIX) {
        Upload::Grpc
    } else {
        Upload::Whole
    }
}

/// Whether a path belongs to a gRPC service.
fn is_service_path<S: NamedService>(path: &str) -> bool {
    let rest = path.strip_prefix('/').and_then(|rest| rest.strip_prefix(S::NAME));
    rest.is_some_and(|rest| rest.starts_with('/'))
}
