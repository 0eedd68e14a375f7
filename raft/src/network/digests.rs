//! Client calls for divergence detection and repair, which bypass openraft.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use proto::holdfast::raft as wire;

use super::CALL_TIMEOUT;
use super::client::{Dialer, Lane};
use super::transfer::{self, ReceivedSnapshot};
use crate::health::divergence;
use crate::machine::Machine;
use crate::snapshot::download::SnapshotDownload;

/// Timeout for the leader to build a snapshot and start sending it.
const SNAPSHOT_BUILD_TIMEOUT: Duration = Duration::from_secs(60);

impl<M: Machine> Dialer<M> {
    /// Asks a member for its digests.
    pub(crate) async fn request_digests(
        &self,
        target: u64,
        request: wire::DigestRequest,
    ) -> io::Result<wire::DigestResponse> {
        let connection = self.member(target, Lane::Control)?;
        let mut client = connection.client(Lane::Control).map_err(io::Error::other)?;
        let response = client.digest(connection.request(request)).await;
        connection.check_response(response).map_err(io::Error::other)
    }

    /// Notifies a member that its state differs from the majority's.
    pub(crate) async fn send_quarantine(
        &self,
        target: u64,
        request: wire::QuarantineRequest,
    ) -> io::Result<()> {
        let connection = self.member(target, Lane::Control)?;
        let mut client = connection.client(Lane::Control).map_err(io::Error::other)?;
        let call = client.quarantine(connection.request(request));
        let response = tokio::time::timeout(CALL_TIMEOUT, call).await?;
        connection.check_response(response).map(drop).map_err(io::Error::other)
    }

    /// Downloads a snapshot that covers `min_index` from the leader, resuming a partial
    /// download.
    pub(crate) async fn fetch_snapshot(
        &self,
        target: u64,
        min_index: u64,
        download: &Arc<SnapshotDownload>,
    ) -> io::Result<ReceivedSnapshot> {
        let connection = self.member(target, Lane::Bulk)?;
        let mut client = connection.client(Lane::Bulk).map_err(io::Error::other)?;
        let current = download.run(SnapshotDownload::current).await?;
        let progress = current.as_ref().map(|(_, progress)| wire::SnapshotReached {
            chunks: progress.chunks,
            checksum: progress.checksum.to_vec().into(),
        });
        let request = wire::FetchRequest {
            version: divergence::VERSION,
            at_least: min_index,
            partial: current.map(|(head, _)| head.to_wire()),
            reached: progress,
        };
        let fetching = client.fetch_snapshot(connection.request(request));
        let response = tokio::time::timeout(SNAPSHOT_BUILD_TIMEOUT, fetching).await?;
        let parts = connection.check_response(response).map_err(io::Error::other)?;
        transfer::receive(download, parts).await.map_err(io::Error::other)
    }
}
