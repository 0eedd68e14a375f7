//! Gives an agent that has lost its checkpoint the masters' record of it. The caller needs all the
//! rights that a registration of that agent needs.

use agent_protocol::message::Fence;
use proto::holdfast::agent::record_service_server::RecordService;
use proto::holdfast::agent::{AgentRecord, RecordRequest};
use resources::types::id::CheckpointId;
use tonic::{Request, Response, Status};
use tracing::info;

use super::AgentGrpcService;
use crate::api::request::ClientCertified;
use crate::leader::Consistency;

#[tonic::async_trait]
impl RecordService for AgentGrpcService {
    async fn fetch(
        &self,
        request: Request<RecordRequest>,
    ) -> Result<Response<AgentRecord>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let (source, header) = (super::source(&extensions), super::authorization(&metadata)?);
        let term = self.check_leader().await?;
        let certified = extensions.get::<ClientCertified>();
        let principal = self.admission.identify(&source, certified, header.as_deref()).await?;
        let checkpoint_id = CheckpointId::parse(request.checkpoint_id)
            .map_err(|error| Status::invalid_argument(format!("checkpoint_id: {error}")))?;
        self.admission.check_gone_or_not_revoked(&source, certified, &checkpoint_id)?;
        let view = self.handle.view(Consistency::Linearizable).await;
        let view = view.map_err(|_| Status::unavailable("this master does not lead"))?;
        let state = &view.state;
        let Some(cluster_id) = state.cluster_id().filter(|_| !state.is_restored()).cloned() else {
            return Err(Status::unavailable("the cluster is starting"));
        };
        // Before the other refusals, whose advice is meant for the agent's owner.
        self.admission.check_owner(&source, principal.as_ref(), &checkpoint_id)?;
        // The caller listens at that address, so the session is from before a power cut.
        if let Some(agent) = state.agent_by_checkpoint(&checkpoint_id)
            && view.is_connected(&agent.id)
            && request.address == format!("{}:{}", agent.info.host, agent.info.port)
        {
            let text = format!("the earlier session of agent {} has yet to time out", agent.id);
            return Err(Status::unavailable(text));
        }
        let fence = Fence { cluster_id, incarnation: state.incarnation(), term };
        let record = state.agent_record(&checkpoint_id, fence, |id| view.is_connected(id));
        let record = record.map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
        self.admission.authorize(&source, principal.as_ref(), certified, &record.registration)?;
        info!(%checkpoint_id, source = %source.0, "an agent rebuilds its checkpoint");
        Ok(Response::new((&record).into()))
    }
}
