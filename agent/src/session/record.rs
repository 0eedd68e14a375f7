//! Asks the leader for its record of this agent, to rebuild the checkpoint.

use std::time::Duration;

use agent_protocol::message::AgentRecord;
use proto::holdfast::agent::RecordRequest;
use proto::holdfast::agent::record_service_client::RecordServiceClient;
use resources::types::id::CheckpointId;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Request};

use super::leader_finder::{AttemptOutcome, LeaderFinder};
use super::{ConnectionPool, authorization, classify_status, zk};
use crate::config::Config;

/// The record has all resources of the agent, which no other message needs to hold.
const RECORD_BYTES_MAX: usize = 256 << 20;
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Searches for the leader as a session does, but takes a refusal as final and returns its reason.
pub(crate) async fn fetch(
    config: &Config,
    pool: &ConnectionPool,
    checkpoint_id: &CheckpointId,
) -> Result<AgentRecord, String> {
    let mut finder = LeaderFinder::new(config.masters.clone(), rand::random());
    let mut detector = zk::Detector::new(config);
    loop {
        if let Some(detector) = &mut detector
            && (finder.is_empty() || (finder.is_in_outage() && detector.is_due()))
        {
            finder.detected(detector.leader().await);
            finder.update_masters(&[]);
            continue;
        }
        let target = finder.target();
        let result = match pool.get(&target, finder.timeouts()).await {
            Ok((_, channel)) => call(config, channel, checkpoint_id).await,
            Err(outcome) => Err(outcome),
        };
        pool.evict_address(&target);
        let pause = match result {
            Ok(record) => return Ok(record),
            Err(AttemptOutcome::Refused(reason)) => {
                return Err(format!("master {target}: {reason}"));
            }
            Err(outcome) => finder.next(&target, outcome, Instant::now()),
        };
        sleep(pause.map_err(|stop| stop.to_string())?).await;
    }
}

async fn call(
    config: &Config,
    channel: Channel,
    checkpoint_id: &CheckpointId,
) -> Result<AgentRecord, AttemptOutcome> {
    let address = format!("{}:{}", config.advertise.host, config.advertise.port);
    let mut request =
        Request::new(RecordRequest { checkpoint_id: checkpoint_id.to_string(), address });
    if let Some(header) = authorization(config) {
        request.metadata_mut().insert("authorization", header);
    }
    let mut client = RecordServiceClient::new(channel).max_decoding_message_size(RECORD_BYTES_MAX);
    match timeout(CALL_TIMEOUT, client.fetch(request)).await {
        Ok(Ok(response)) => AgentRecord::try_from(response.into_inner())
            .map_err(|error| AttemptOutcome::Refused(error.to_string())),
        Ok(Err(status)) if status.code() == Code::Unimplemented => {
            Err(AttemptOutcome::Refused("it is older than 0.5.0; upgrade it first".to_owned()))
        }
        Ok(Err(status)) => Err(classify_status(&status)),
        Err(_) => Err(AttemptOutcome::Unanswered),
    }
}
