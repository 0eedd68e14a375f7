//! Property tests: no decoder panics or allocates without bound on corrupt input from a disk or a
//! peer.

use proptest::prelude::*;
use prost::Message;
use proto::holdfast::raft as wire;
use resources::types::time::Timestamp;
use sha2::{Digest as _, Sha256};
use test_support::damage::{PeakAlloc, bounded, config, damaged};

use crate::adapter::codec;
use crate::hash::checksum;
use crate::log::storage_tests::Sum;
use crate::machine::Batch;
use crate::snapshot::archive::Archive;
use crate::snapshot::store::SnapshotHeader;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

fn id(index: u64) -> wire::LogId {
    wire::LogId { term: 3, index }
}

fn vote() -> wire::Vote {
    wire::Vote { term: 3, node: 2, committed: true }
}

fn membership() -> wire::Membership {
    let member = |node| wire::Member { node, address: format!("h{node}:6050"), store: node * 7 };
    let voters = vec![wire::VoterSet { nodes: vec![1, 2, 3] }, wire::VoterSet { nodes: vec![2] }];
    wire::Membership { voters, members: (1..=4).map(member).collect() }
}

fn batch() -> Vec<u8> {
    let (at, wall) = (Timestamp::from_nanos(7), Timestamp::from_nanos(9));
    codec::encode_batch(&Batch { at, wall, commands: vec![1_u64, 1 << 40] }).to_vec()
}

fn entries() -> Vec<wire::Entry> {
    use wire::entry::Payload;
    let payloads = [
        Payload::Blank(wire::Blank {}),
        Payload::Batch(batch().into()),
        Payload::Membership(membership()),
    ];
    let entry = |(index, payload)| wire::Entry {
        version: codec::ENTRY_VERSION,
        id: Some(id(index)),
        payload: Some(payload),
    };
    (5..).zip(payloads).map(entry).collect()
}

fn head(chunks: &[Vec<u8>]) -> wire::SnapshotHead {
    let sums: Vec<u8> = chunks.iter().flat_map(|chunk| checksum(chunk)).collect();
    wire::SnapshotHead {
        version: 1,
        last: Some(id(9)),
        membership: Some(wire::StoredMembership {
            at: Some(id(2)),
            membership: Some(membership()),
        }),
        digest: vec![4; 32].into(),
        chunks: chunks.len() as u64,
        length: chunks.concat().len() as u64,
        checksum: checksum(&sums).to_vec().into(),
        saved_at: 0,
    }
}

/// Returns encoded samples of the messages between peers.
fn messages() -> Vec<Vec<u8>> {
    use wire::{append_response, transfer_response};
    let append = wire::AppendRequest {
        vote: Some(vote()),
        previous: Some(id(4)),
        entries: entries(),
        committed: Some(id(4)),
    };
    let conflict = append_response::Result::Conflict(id(4));
    let not_flushed = wire::NotFlushed { expected: Some(id(4)), actual: None };
    let not_flushed = transfer_response::Result::NotFlushed(not_flushed);
    vec![
        append.encode_to_vec(),
        wire::AppendResponse { result: Some(conflict) }.encode_to_vec(),
        wire::VoteRequest { vote: Some(vote()), last_log: Some(id(9)), leadership_transfer: true }
            .encode_to_vec(),
        wire::VoteResponse { vote: Some(vote()), granted: true, last_log: Some(id(9)) }
            .encode_to_vec(),
        wire::TransferRequest { from: Some(vote()), to: 3, last_log: Some(id(9)) }.encode_to_vec(),
        wire::TransferResponse { result: Some(not_flushed) }.encode_to_vec(),
        head(&[vec![1; 8]]).encode_to_vec(),
    ]
}

/// Returns a backup in the layout of `snapshot/archive.rs`.
fn archive() -> Vec<u8> {
    let chunks = [vec![0, 0, 0, 0, 0, 0, 0, 42], vec![7; 30]];
    let mut bytes = b"holdfast snapshot 1\n".to_vec();
    let put = |bytes: &mut Vec<u8>, message: &[u8]| {
        bytes.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
        bytes.extend(message);
    };
    put(&mut bytes, &head(&chunks).encode_to_vec());
    for (data, number) in chunks.iter().zip(0..) {
        let checksum = checksum(data).to_vec().into();
        let chunk = wire::SnapshotChunk { number, data: data.clone().into(), checksum };
        put(&mut bytes, &chunk.encode_to_vec());
    }
    let digest = Sha256::digest(&bytes);
    put(&mut bytes, &digest);
    bytes
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn corrupt_log_entries(
        bytes in damaged(entries().iter().map(Message::encode_to_vec).collect()),
    ) {
        bounded(|| {
            if let Ok(entry) = codec::decode_entry::<Sum>(&bytes) {
                let written = codec::encode_entry::<Sum>(&entry);
                let read = codec::decode_entry::<Sum>(&written).unwrap();
                assert_eq!(codec::encode_entry::<Sum>(&read), written);
            }
        });
    }

    #[test]
    fn batches(bytes in damaged(vec![batch()])) {
        bounded(|| codec::decode_batch::<u64>(&bytes).is_ok());
    }

    #[test]
    fn corrupt_peer_messages(bytes in damaged(messages())) {
        bounded(|| {
            if let Ok(request) = wire::AppendRequest::decode(&bytes[..]) {
                let _result = codec::append_from_wire::<Sum>(request);
            }
            if let Ok(response) = wire::AppendResponse::decode(&bytes[..]) {
                let _result = codec::append_response_from_wire::<Sum>(response);
            }
            if let Ok(request) = wire::VoteRequest::decode(&bytes[..]) {
                let own = codec::vote_from_wire(&vote());
                let _result = codec::vote_request_from_wire::<Sum>(&request, own);
            }
            if let Ok(response) = wire::VoteResponse::decode(&bytes[..]) {
                let _result = codec::vote_response_from_wire::<Sum>(&response);
            }
            if let Ok(request) = wire::TransferRequest::decode(&bytes[..]) {
                let _result = codec::transfer_from_wire::<Sum>(&request);
            }
            if let Ok(response) = wire::TransferResponse::decode(&bytes[..]) {
                let _result = codec::transfer_response_from_wire::<Sum>(response);
            }
            if let Ok(head) = wire::SnapshotHead::decode(&bytes[..]) {
                let _result = SnapshotHeader::from_wire(head);
            }
        });
    }

    /// Any modification of a backup is detected.
    #[test]
    fn backups(bytes in damaged(vec![archive()])) {
        let read = bounded(|| Archive::read(bytes.as_slice()).is_ok());
        prop_assert_eq!(read, bytes == archive());
    }
}

#[test]
fn a_backup_ends_with_its_checksum() {
    let longer = [archive(), vec![0]].concat();
    let error = Archive::read(longer.as_slice()).unwrap_err().to_string();
    assert_eq!(error, "it is damaged: unexpected data after the checksum");
}
