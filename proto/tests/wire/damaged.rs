//! Checks that corrupted input never causes a panic or unbounded allocation, and that accepted
//! input round-trips.

use bytes::Bytes;
use proptest::prelude::*;
use prost::Message;
use test_support::damage::{PeakAlloc, bounded, config, damaged};

use agent_protocol::message::AgentMessage;
use proto::convert::agent::{master_from_wire, master_to_wire};
use proto::holdfast::agent::{AgentEnvelope, MasterEnvelope};
use proto::holdfast::operator::{ExecuteRequest, ExecuteResponse};
use proto::recordio::Decoder;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

const SESSION: &str = include_str!("../data/agent-session-v1.hex");
const OPERATOR: &str = include_str!("../data/operator-v1.hex");

/// Maximum record size for the RecordIO decoder in these tests.
const RECORD_BYTES_MAX: usize = 1 << 20;

fn golden(lines: &str) -> Vec<Vec<u8>> {
    lines.lines().map(|line| hex::decode(line).unwrap()).collect()
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn sessions_of_agents(bytes in damaged(golden(SESSION))) {
        bounded(|| {
            let envelope = AgentEnvelope::decode(&bytes[..]).ok();
            if let Some(Ok(message)) = envelope.map(AgentMessage::try_from) {
                let written = AgentEnvelope::from(&message).encode_to_vec();
                let read = AgentEnvelope::decode(&written[..]).unwrap();
                assert_eq!(AgentMessage::try_from(read), Ok(message));
            }
            let envelope = MasterEnvelope::decode(&bytes[..]).ok();
            if let Some(Ok((fence, message))) = envelope.map(master_from_wire) {
                let written = master_to_wire(&fence, &message).encode_to_vec();
                let read = MasterEnvelope::decode(&written[..]).unwrap();
                assert_eq!(master_from_wire(read), Ok((fence, message)));
            }
        });
    }

    #[test]
    fn streams_of_operators(bytes in damaged(golden(OPERATOR))) {
        bounded(|| {
            if let Ok(request) = ExecuteRequest::decode(&bytes[..]) {
                assert_eq!(ExecuteRequest::decode(&request.encode_to_vec()[..]), Ok(request));
            }
            let _response = ExecuteResponse::decode(&bytes[..]);
        });
    }

    #[test]
    fn records(bytes in damaged(vec![b"5\nhello0\n12\n{\"a\": \"\\n\"}!".to_vec()])) {
        let unsplit = bounded(|| Decoder::new(RECORD_BYTES_MAX).push(&bytes));
        // Every split of the stream must give the same records.
        let mut decoder = Decoder::new(RECORD_BYTES_MAX);
        let parts: Result<Vec<Vec<Bytes>>, _> =
            bytes.chunks(3).map(|part| decoder.push(part)).collect();
        prop_assert_eq!(parts.map(|parts| parts.concat()).ok(), unsplit.ok());
    }
}
