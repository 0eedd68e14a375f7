//! Reduces messages to followers. openraft sends each advance of the commit index on its own unless
//! entries go out at that moment. Under sequential writes the next entries follow soon and carry
//! the index too, so an empty request briefly waits for them. No client waits for a follower to
//! apply.

use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use crate::adapter::types::Types;
use crate::machine::Machine;

/// Maximum delay of a commit notification.
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(10);

type Append<M> = AppendEntriesRequest<Types<M>>;

/// Drops empty requests that the next request supersedes. The response to a later request also
/// acknowledges all earlier ones.
pub(super) fn merge_commits<M: Machine, S>(
    requests: S,
) -> impl Stream<Item = Append<M>> + Send + 'static
where
    S: Stream<Item = Append<M>> + Send + Unpin + 'static,
{
    stream::unfold(requests.fuse(), |mut requests| async move {
        let mut request = requests.next().await?;
        let deadline = Instant::now() + COMMIT_DELAY_MAX;
        while request.entries.is_empty() {
            // `next` is cancellation safe, so the timeout loses no request.
            match tokio::time::timeout_at(deadline, requests.next()).await {
                Ok(Some(next)) => request = next,
                Ok(None) | Err(_) => break,
            }
        }
        Some((request, requests))
    })
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use openraft::entry::RaftEntry;
    use tokio::sync::mpsc;

    use super::*;
    use crate::adapter::types::{Entry, Vote};
    use crate::log::storage_tests::{Sum, id};

    /// Returns a request with `entries` entries after index `previous`.
    fn request(previous: u64, entries: u64) -> Append<Sum> {
        let entry = |index| Entry::<Sum>::new(id(index), EntryPayload::Blank);
        Append::<Sum> {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(previous)),
            entries: (previous + 1..=previous + entries).map(entry).collect(),
            leader_commit: Some(id(previous)),
        }
    }

    /// Checks the merged requests, each given as (previous index, number of entries).
    async fn check(given: &[(u64, u64)], expected: &[(u64, u64)]) {
        let given: Vec<_> = given.iter().map(|(at, entries)| request(*at, *entries)).collect();
        let found: Vec<_> = merge_commits::<Sum, _>(stream::iter(given)).collect().await;
        let summary = |request: &Append<Sum>| {
            (request.prev_log_id.map_or(0, |id| id.index), request.entries.len() as u64)
        };
        assert_eq!(found.iter().map(summary).collect::<Vec<_>>(), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn commit_is_merged_into_the_next_append() {
        check(&[(1, 1), (2, 0), (2, 1), (3, 0), (3, 0), (3, 2)], &[(1, 1), (2, 1), (3, 2)]).await;
        check(&[(1, 1), (2, 0)], &[(1, 1), (2, 0)]).await;
        check(&[(2, 0), (2, 0)], &[(2, 0)]).await;
        check(&[], &[]).await;
    }

    #[tokio::test(start_paused = true)]
    async fn commit_goes_out_alone_when_nothing_follows() {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let given = Box::pin(stream::poll_fn(move |context| receiver.poll_recv(context)));
        let mut merged = Box::pin(merge_commits::<Sum, _>(given));
        let began = Instant::now();
        sender.send(request(4, 0)).unwrap();
        assert_eq!(merged.next().await.unwrap().leader_commit, Some(id(4)));
        assert_eq!(began.elapsed(), COMMIT_DELAY_MAX);
        sender.send(request(4, 3)).unwrap();
        assert_eq!(merged.next().await.unwrap().entries.len(), 3);
        assert_eq!(began.elapsed(), COMMIT_DELAY_MAX, "entries do not wait");
        drop(sender);
        assert!(merged.next().await.is_none());
    }
}
