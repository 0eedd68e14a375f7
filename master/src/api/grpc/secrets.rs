//! Gives an agent the values that one of its tasks or jobs needs. Agents may share a credential,
//! so the caller is identified by the token of a session that the leader has accepted.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent_protocol::transfer::JobId;
use http::HeaderMap;
use parking_lot::Mutex;
use proto::convert::agent::SESSION_TOKEN;
use proto::holdfast::agent::secret_service_server::SecretService;
use proto::holdfast::agent::secrets_request::Consumer;
use proto::holdfast::agent::{SecretsRequest, SecretsResponse};
use resources::types::id::{AgentId, FrameworkId, TaskId};
use sha2::{Digest as _, Sha256};
use tonic::{Request, Response, Status};

use crate::advice::visibility::hidden_dependencies;
use crate::api::app::App;
use crate::api::render::task_contents;
use crate::auth::Viewer;
use crate::leader::{Consistency, View};
use crate::services::instance::Context;
use crate::state::State;
use crate::state::services::definition::Content;
use crate::state::services::holdings::Holdings;
use crate::state::services::secrets::Secret;

/// The agent of each accepted session, by the hash of its token. The time of a lookup then reveals
/// nothing about a token.
pub(crate) type Tokens = Arc<Mutex<BTreeMap<[u8; 32], AgentId>>>;

fn token_hash(headers: &HeaderMap) -> Option<[u8; 32]> {
    Some(Sha256::digest(headers.get(SESSION_TOKEN)?.as_bytes()).into())
}

/// Returns the agent whose session's token a call has.
pub(super) fn calling_agent(tokens: &Tokens, headers: &HeaderMap) -> Result<AgentId, Status> {
    let agent_id = token_hash(headers).and_then(|hash| tokens.lock().get(&hash).cloned());
    agent_id.ok_or_else(|| Status::unavailable("the caller has no session"))
}

/// The token of one session, which is valid from `admit` until this is dropped.
pub(super) struct SessionToken {
    hash: [u8; 32],
    tokens: Tokens,
}

impl SessionToken {
    pub(super) fn of(headers: &HeaderMap, tokens: &Tokens) -> Option<Self> {
        Some(Self { hash: token_hash(headers)?, tokens: Arc::clone(tokens) })
    }

    pub(super) fn admit(&self, agent_id: &AgentId) {
        self.tokens.lock().insert(self.hash, agent_id.clone());
    }
}

impl Drop for SessionToken {
    fn drop(&mut self) {
        self.tokens.lock().remove(&self.hash);
    }
}

/// `holdfast.agent.SecretService`.
pub(crate) struct SecretGrpcService {
    pub(crate) app: Arc<App>,
    pub(crate) tokens: Tokens,
}

#[tonic::async_trait]
impl SecretService for SecretGrpcService {
    async fn fetch(
        &self,
        request: Request<SecretsRequest>,
    ) -> Result<Response<SecretsResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let agent_id = calling_agent(&self.tokens, &metadata.into_headers())?;
        let view = self.app.handle.view(Consistency::Linearizable).await;
        let view = view.map_err(|_| Status::unavailable("this master does not lead"))?;
        let secrets = needed(&view.state, &agent_id, request.clone()).ok_or_else(|| {
            Status::failed_precondition("this is not a current instance or job of the agent")
        })?;
        let (keys, mut values) = (self.app.keyring().await, BTreeMap::new());
        for Secret { id, value, .. } in secrets {
            let value = keys.decrypt(id, value).map_err(Status::failed_precondition)?;
            values.insert(id.name.clone(), value.into());
        }
        let inputs = restore_inputs(&self.app, &view, &request).transpose();
        let inputs = inputs.map_err(Status::failed_precondition)?.unwrap_or_default();
        Ok(Response::new(SecretsResponse { values, ..inputs }))
    }
}

/// Renders the variables and files of a restore command. The state machine runs no templates, so
/// the job's work cannot include them.
fn restore_inputs(
    app: &App,
    view: &View,
    request: &SecretsRequest,
) -> Option<Result<SecretsResponse, String>> {
    let Some(Consumer::JobId(id)) = request.consumer else { return None };
    let state = &*view.state;
    let job = state.find_job(JobId(id)).filter(|job| job.runs_restore_command())?;
    let service = state.service(&job.service)?;
    let holdings = Holdings::of(state, service.name());
    let context = Context {
        state,
        holdings: &holdings,
        service,
        is_connected: &|id| view.is_connected(id),
        has_registered: &|id| view.has_registered(id),
        lapse: &|task| view.lapse(task),
        is_outdated: &|id| view.is_outdated(id),
        features: &|id| view.features(id),
        disks: &|agent| view.disks(agent),
        now: view.now,
    };
    let viewer = Viewer::new(&app.config.authorizer, service.principal.as_ref());
    let hidden = hidden_dependencies(&viewer, state, service.target(job.index).1);
    let rendered = context.render_for_restore(job.index, &hidden.into_iter().cloned().collect());
    Some(rendered.map(|it| SecretsResponse {
        values: BTreeMap::new(),
        environment: task_contents::variables(&it.env, Content::plain),
        files: task_contents::files(&it),
    }))
}

fn needed<'a>(
    state: &'a State,
    agent_id: &AgentId,
    request: SecretsRequest,
) -> Option<Vec<&'a Secret>> {
    match request.consumer? {
        Consumer::Task(task) => {
            let framework_id = FrameworkId::parse(task.framework_id).ok()?;
            state.secrets_of_task(agent_id, &framework_id, &TaskId::parse(task.task_id).ok()?)
        }
        Consumer::JobId(id) => state.secrets_of_job(agent_id, JobId(id)),
    }
}
